/**
 * In letters and in the journal the data of entries follows the JSON, one line for each entry. The data is JSON
 * itself: inside a string it would be escaped and unescaped at every hop.
 */
import { assert } from '#lib/assert.ts'
import type { Entry } from '#control/raft/messages.ts'

export function withoutData(entries: readonly Entry[]): { entries: Entry[]; lines: string[] } {
  const lines = entries.map(({ data }) => data)
  assert(!lines.some((line) => line.includes('\n')), 'the data of an entry is one line')
  return { entries: entries.map((entry) => ({ ...entry, data: '' })), lines }
}

export function withData(entries: readonly Entry[], lines: readonly string[]): Entry[] {
  assert(entries.length === lines.length, 'each entry has a line')
  return entries.map((entry, i) => ({ ...entry, data: lines[i] as string }))
}
