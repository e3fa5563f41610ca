# Follows pair.sh. Sends the next version of a file with filch and with rsync. Prints the bytes on the wire, then the milliseconds, of each.
wire() { at 0 awk '{ sum += $1 } END { printf "%.0f", sum }' /sys/class/net/e0/statistics/{tx,rx}_bytes; }
by_filch() { at 0 "$filch" data put -q file --name file >/dev/null; }
by_rsync() { at 0 rsync -e "ssh ${ssh[*]}" file "root@10.97.0.2:$dir/copy"; }
head -c "${mib}M" /dev/urandom >file
by_filch
cp file copy
# One part in a hundred is replaced, in pieces of 64 KiB all over the file, and a line before them moves all bytes.
for piece in $(seq 50 100 $((mib * 16))); do
    dd if=/dev/urandom of=file bs=64K count=1 seek="$piece" iflag=fullblock conv=notrunc status=none
done
{ echo 'a new line'; cat file; } >next
mv next file
touch -d '1 hour ago' copy
sync
for send in by_filch by_rsync; do
    before=$(wire) began=$(now)
    $send
    printf '%s %s ' $(($(wire) - before)) $((($(now) - began) / 1000000))
done
echo
cmp file copy
at 1 "$filch" data get file got >/dev/null
cmp file got/file
