# Reads DumpLogSegments' batches and records, and prints the entries that the .txnindex files must have.
# Fails unless each marker ends a transaction of `size` records.
/^baseOffset: / {
  for (i = 1; i < NF; i += 2) batch[$i] = $(i + 1)
  producer = batch["producerId:"]
  if (batch["isTransactional:"] != "true") { print "the batch at " $2 " is not transactional"; exit 1 }
  if (batch["isControl:"] == "true") next
  if (!(producer in first)) first[producer] = $2 + 0
  records[producer] += batch["count:"]
}
/ endTxnMarker: / {
  if (records[producer] != size) { print "the marker at " $3 " ends " records[producer] + 0 " records"; exit 1 }
  start = first[producer]; delete first[producer]; delete records[producer]
  stable = $3 + 1
  for (other in first) if (first[other] < stable) stable = first[other]
  if (/ endTxnMarker: ABORT/) print "producerId: " producer " firstOffset: " start " lastOffset: " $3 " lastStableOffset: " stable
}
