/** The record of the last test restore, which is kept in the repository. */
import { collectFault, type Repository } from '#cluster/snapshot/repository/repository.ts'

/** Name of the repository object that records the last test restore. */
export const TEST_RESTORE_KEY = 'trials/last'

/** The last test restore by `drover snapshot retain`. The next scheduled one is timed from it. */
export interface TestRestore {
  readonly id: string
  readonly atMs: number
  readonly restoreMs: number
}

/** Reads the record of the last test restore. Returns undefined if it is missing or malformed. */
export async function lastTestRestore({ first }: Repository): Promise<TestRestore | undefined> {
  const text = new TextDecoder().decode(await collectFault([], first.get(TEST_RESTORE_KEY)))
  return /^\{"id":"\w+","atMs":[1-9]\d*,"restoreMs":[1-9]\d*\}$/.test(text)
    ? (JSON.parse(text) as TestRestore)
    : undefined
}
