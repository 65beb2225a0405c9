/**
 * Encoding of Raft entries in messages and in the journal, Raft's write-ahead log. A message or record is one
 * line of JSON, in which the entries have empty data. Each entry's data follows on a line of its own. The
 * data is itself JSON, and inside a string it would be escaped and unescaped at every hop.
 */
import { assert } from '#base/lib/assert.ts'
import type { Entry } from '#cluster/control/raft/messages.ts'

/** Splits entries into copies with empty data, and one line of data for each. */
export function withoutData(entries: readonly Entry[]): { entries: Entry[]; lines: string[] } {
  const lines = entries.map(({ data }) => data)
  assert(!lines.some((line) => line.includes('\n')), 'entry data must not contain a newline')
  return { entries: entries.map((entry) => ({ ...entry, data: '' })), lines }
}

/** Reverses `withoutData`. */
export function withData(entries: readonly Entry[], lines: readonly string[]): Entry[] {
  assert(entries.length === lines.length, 'each entry must have one data line')
  return entries.map((entry, i) => ({ ...entry, data: lines[i] as string }))
}
