/**
 * The process list, a file in which `drover run` describes the processes that it runs. `drover run --dry-run`
 * compares it with the cluster file. It is stored beside the accepted cluster file, and is valid while its writer lives.
 */
import { globSync } from 'node:fs'
import { join } from 'node:path'
import { silent } from '#base/io/logger.ts'
import { type Holder, isRunningHere, ownHolder } from '#base/io/node/disk/directory-lock.ts'
import { ifPossible } from '#base/io/node/disk/if-possible.ts'
import { readCheckedFile, writeCheckedFile } from '#base/io/node/disk/small-file.ts'
import { acceptedName, cacheOf, UNIT_CACHES } from '#service/cluster-file/accepted.ts'
import type { Started } from './rollout.ts'

export interface ProcessList {
  /** Undefined if the supervisor runs all machines of the file. */
  readonly machine: string | undefined
  /** The value of `--roles`. */
  readonly roles: string
  /** The chain ID in decimal, if it is known. */
  readonly chainId: string | undefined
  readonly processes: readonly (Started & { readonly name: string })[]
}

type SavedList = ProcessList & { readonly writer: Holder }

/** Saves this supervisor's list. It ignores a failure, which `saveAccepted` has reported for the same directory. */
export function saveProcessList(path: string, list: ProcessList): void {
  const owner = `${encodeURIComponent(list.machine ?? '')}-${list.roles}`
  const file = join(cacheOf(process.env), `${acceptedName(path)}.${owner}.processes`)

  // Keep the list of another live supervisor, because this one was then started by mistake.
  const writer = ownHolder()
  if ((readLiveList(file)?.writer ?? writer).pid !== writer.pid) return
  ifPossible(() => writeCheckedFile(file, JSON.stringify({ ...list, writer }), 0o600))
}

/** Returns the lists of the live supervisors of the cluster file at `path`, as far as this user can read them. */
export function readProcessLists(path: string): ProcessList[] {
  const directories = new Set([cacheOf(process.env), ...globSync(UNIT_CACHES)])
  return [...directories]
    .flatMap((cwd) => globSync(`${acceptedName(path)}.*.processes`, { cwd }).map((name) => join(cwd, name)))
    .flatMap((file) => readLiveList(file) ?? [])
}

function readLiveList(file: string): SavedList | undefined {
  const text = readCheckedFile(file, silent)
  const list = text === undefined ? undefined : (JSON.parse(text) as SavedList)
  return list?.writer && isRunningHere(list.writer) ? list : undefined
}
