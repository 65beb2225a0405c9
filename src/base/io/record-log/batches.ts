/** Batches of records, for logs that limit the size of one append. */

/** Splits records into consecutive batches of at most `bytesMax` bytes. A larger record is a batch of its own. */
export function batchesOf(records: readonly Uint8Array[], bytesMax: number): Uint8Array[][] {
  const out: Uint8Array[][] = []
  let bytes = 0
  for (const record of records) {
    const last = out.at(-1)
    if (last === undefined || bytes + record.length > bytesMax) {
      out.push([record])
      bytes = record.length
    } else {
      last.push(record)
      bytes += record.length
    }
  }
  return out
}
