/**
 * A master's copies of the cluster's findings (cluster/link/findings/finding-set.ts), which it keeps in its data
 * directory. If the file is lost, the gateways and replicas send the findings again.
 */
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import { decodeChecked, encodeChecked } from '#base/io/storage/checked-file.ts'
import type { Disk } from '#base/io/storage/disk.ts'
import { readOrDamaged } from '#base/io/storage/unreadable.ts'
import { faultCode, messageOf } from '#base/lib/fault.ts'
import type { Scope } from '#base/lib/scope.ts'
import { type FindingRecord, FindingSet } from '#cluster/link/findings/finding-set.ts'
import { type FindingSets, type Topic, TOPICS } from '#cluster/link/findings/sync.ts'

const FILE = 'findings'

interface Deps {
  readonly disk: Disk
  readonly clock: Clock
  readonly log: Logger
  readonly scope: Scope
}

/** Creates empty sets that are not stored. */
export function createFindingSets(clock: Clock): FindingSets {
  return { selfCheck: new FindingSet(clock), portable: new FindingSet(clock) }
}

/** Reads the findings from a master's data directory, and writes them back after each change. */
export async function openFindingSets({ disk, clock, log, scope }: Deps): Promise<FindingSets> {
  const sets = createFindingSets(clock)

  const bytes = await readOrDamaged(disk, FILE)
  const text = decodeChecked(bytes)
  if (bytes !== undefined && text === undefined) log.warn('ignoring a damaged file', { file: FILE })
  const stored = JSON.parse(text ?? '{}') as Partial<Record<Topic, FindingRecord[]>>
  for (const topic of TOPICS) sets[topic].merge(stored[topic] ?? [])

  // Write one file at a time. The changes that arrive meanwhile share the next write.
  let writing = Promise.resolve()
  let isQueued = false
  const write = async (): Promise<void> => {
    isQueued = false
    const records = Object.fromEntries(TOPICS.map((topic) => [topic, [...sets[topic].records.values()]]))
    try {
      await disk.replace(FILE, encodeChecked(JSON.stringify(records)))
    } catch (error) {
      if (faultCode(error) === undefined) throw error
      log.warn('cannot save the findings', { error: messageOf(error) })
    }
  }
  const save = (): void => {
    if (!isQueued) writing = writing.then(write)
    isQueued = true
  }

  scope.defer(() => writing)
  for (const topic of TOPICS) scope.defer(sets[topic].watch(save))
  return sets
}

/** Ends all findings, and returns their number. The other members follow at their next exchange. */
export function clearFindings(sets: FindingSets): number {
  let count = 0
  for (const set of Object.values(sets)) {
    const keys = set.list().map(({ key }) => key)
    set.end(keys)
    count += keys.length
  }
  return count
}
