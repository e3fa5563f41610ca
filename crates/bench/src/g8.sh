# Follows pair.sh. Sends files to the other disk with filch, and with scp and sync. Prints the milliseconds of both, one line a round.
# A virtual machine gets memory that it has not used lately from its host, which can take longer than the transfer. So both tools begin
# when as much has just become free; otherwise the second one would inherit that of the first.
settle() {
    head -c "${mib}M" /dev/zero >scratch
    sync
    rm scratch
}
for _ in $(seq "$rounds"); do
    head -c "${mib}M" /dev/urandom >file
    settle
    began=$(now)
    at 0 "$filch" submit -q -i file --on nobody -- true >job 2>>log
    filch_ns=$(($(now) - began))
    # No node has the label `nobody`: a task would copy the file once more.
    at 0 "$filch" cancel -q "$(cat job)" >/dev/null
    at 0 "$filch" prune -q --yes --all >/dev/null
    settle
    began=$(now)
    at 0 scp "${ssh[@]}" file "root@10.97.0.2:$dir/copy"
    at 0 ssh "${ssh[@]}" root@10.97.0.2 "sync '$dir/copy'"
    echo "$((filch_ns / 1000000)) $((($(now) - began) / 1000000))"
    rm copy file
done
