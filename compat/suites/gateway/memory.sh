# A gateway with the smallest budget serves busy clients of Kafka 0.9, while 100 others stall. Needs Linux.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
own_processes; install_kcat "gateway: memory"
read -r port _ < <(free_ports 2)
start_kafka "$port"; start_gateway memory -b "127.0.0.1:$port" --memory 32MiB
old=(timeout 200 kcat -E -q -b "$addr" -t m -X api.version.request=false -X broker.version.fallback=0.9.0)
"$OTTLA" topic create m --partitions 1 -b "$addr" > /dev/null
while sleep 0.1; do grep RssAnon "/proc/$gateway/status"; done > samples 2> /dev/null &

start=$EPOCHREALTIME
seq -f %01000.0f 10000 > sent
"${old[@]}" -P < sent
python3 "$here/gateway/stall.py" "$addr" &
busy=()
for codec in none gzip snappy lz4; do
  "${old[@]}" -P -z $codec < sent 2>> errors & busy+=($!)
  "${old[@]}" -C -c 10000 2>> errors | cmp - sent >> errors 2>&1 & busy+=($!)
done
code=0
for client in "${busy[@]}"; do wait "$client" || code=1; done
report "gateway: memory: 8 busy clients finish beside 100 stalled ones" "$start" $code "$(cat errors)"
peak=$(awk '$2 > most { most = $2 } END { print int(most / 1024) }' samples)
((peak > 0 && peak < 32)); report "gateway: memory: it allocates $peak MiB of 32 at most" "$start" $? ""
stop_gateway memory
