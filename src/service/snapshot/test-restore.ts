/**
 * The record of the last test restore. Before `drover snapshot retain` trims the feed, it restores a snapshot
 * into a scratch directory as a test. The record is kept in the repository, the location that stores the
 * snapshots.
 */
import { collectFault, type Repository } from '#cluster/snapshot/repository/repository.ts'

/** Name of the repository object that records the last test restore. */
export const TEST_RESTORE_KEY = 'trials/last'

/**
 * The result of the last test restore by `drover snapshot retain`. The next scheduled run is timed from
 * `atMs`.
 */
export interface TestRestore {
  readonly id: string
  readonly atMs: number
  readonly restoreMs: number
}

/** Reads the record of the last test restore. Returns undefined if it is missing or malformed. */
export async function lastTestRestore({ first }: Repository): Promise<TestRestore | undefined> {
  const text = new TextDecoder().decode(await collectFault([], first.get(TEST_RESTORE_KEY)))
  const isWellFormed = /^\{"id":"\w+","atMs":[1-9]\d*,"restoreMs":[1-9]\d*\}$/.test(text)
  return isWellFormed ? (JSON.parse(text) as TestRestore) : undefined
}
