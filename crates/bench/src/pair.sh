#!/bin/bash
# Makes two machines with a node each, the second one with sshd: network namespaces. What is to be measured follows this text.
# Arguments: FILCH DIR MIB ROUNDS
set -eu
filch=$1 dir=$2 mib=$3 rounds=$4
end() {
    for n in 0 1; do
        ip netns pids "fw$$-$n" | xargs -r kill -9
        ip netns del "fw$$-$n"
    done
} 2>/dev/null
trap end EXIT
at() { local host=$1; shift; ip netns exec "fw$$-$host" env HOME="$dir" FILCH_DATA_DIR="$dir/$host" "$@"; }
now() { date +%s%N; }

for n in 0 1; do
    ip netns add "fw$$-$n"
    ip -n "fw$$-$n" link set lo up
done
ip link add e0 netns "fw$$-0" type veth peer name e0 netns "fw$$-1"
"$filch" keygen "$dir/key" >/dev/null
for n in 0 1; do
    ip -n "fw$$-$n" addr add "10.97.0.$((n + 1))/24" dev e0
    ip -n "fw$$-$n" link set e0 up
done
for n in 0 1; do
    to=$([ "$n" = 0 ] || echo "--bootstrap /ip4/10.97.0.1/tcp/4000")
    at "$n" "$filch" up --detach --name "n$n" --slots "$n" --cluster-key "$dir/key" --listen /ip4/10.97.0.$((n + 1))/tcp/4000 $to >/dev/null 2>"$dir/log" || { cat "$dir/log" >&2; exit 1; }
done
until at 0 "$filch" nodes | grep -q ' alive '; do sleep 0.1; done

ssh-keygen -q -t ed25519 -N '' -f "$dir/own"
mkdir -p /run/sshd
printf '%s\n' "HostKey $dir/own" "AuthorizedKeysFile $dir/own.pub" 'PermitRootLogin yes' 'StrictModes no' 'UsePAM no' 'PidFile none' 'Subsystem sftp internal-sftp' >"$dir/sshd"
at 1 /usr/sbin/sshd -f "$dir/sshd"
ssh=(-q -i "$dir/own" -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null)

cd "$dir"
