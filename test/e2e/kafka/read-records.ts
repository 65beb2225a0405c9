/** Reads the records of a feed as strings, for assertions. */
import { fromUtf8 } from '#base/lib/bytes.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'

const READ_BYTES = 1e9

/** Returns the text of every record, from the first one to the current end. */
export async function textsOf(log: RecordLog): Promise<string[]> {
  const { next } = await log.bounds()
  const texts: string[] = []
  while (texts.length < next)
    texts.push(
      ...(await log.read(texts.length, { maxBytes: READ_BYTES })).map(({ bytes }) => fromUtf8(bytes)),
    )
  return texts
}
