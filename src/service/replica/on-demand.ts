/** What the process of an on-demand replica does differently: the options that it ignores, and its temporary directory. */
import { randomBytes } from 'node:crypto'
import { mkdirSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { LockHeldError, lockFile } from '#base/io/node/disk/directory-lock.ts'
import { ifPossible } from '#base/io/node/disk/if-possible.ts'
import { privateTempDir } from '#base/io/node/disk/private-temp-dir.ts'
import { Fault } from '#base/lib/fault.ts'
import { syncLimits } from '#replica/sync/limits.ts'

const WINDOW = { kind: 'bytes', bytes: syncLimits.onDemandWindowBytes.value } as const

/**
 * The options that an on-demand replica always uses: no trie, no snapshots, and a `horizon` that limits its
 * state history by size. They override the configured values, because a cluster file shares those with the
 * complete replicas.
 */
export const ON_DEMAND_OPTIONS = {
  isOnDemand: true,
  trie: false,
  snapshots: [],
  basePath: undefined,
  history: undefined,
  horizon: WINDOW,
  givenRetention: { stateHistory: WINDOW, blockHistory: WINDOW, backfills: false, trie: false },
} as const

/**
 * Returns the data directory: `--datadir` or, with `--state on-demand`, a new temporary directory that is
 * removed when the process exits. In that case, it also removes the temporary directories that killed
 * processes have left.
 *
 * @throws Fault options/missing
 */
export function resolveDataPath(
  { dataPath, stateMode }: { readonly dataPath: string | undefined; readonly stateMode: string },
  temporary = tmpdir(),
): string {
  if (dataPath !== undefined) return dataPath

  const parent = stateMode === 'on-demand' ? privateTempDir('drover-replicas', temporary) : undefined
  if (parent === undefined) {
    const why = stateMode === 'on-demand' ? `, because ${temporary} has no room for a private directory` : ''
    throw new Fault(
      'options/missing',
      `--datadir is required${why}: set it with --datadir <dir> or DROVER_DATADIR`,
    )
  }

  removeAbandoned(parent)

  const path = join(parent, randomBytes(6).toString('hex'))
  const remove = claim(path)
  process.once('exit', remove)
  mkdirSync(path)
  return path
}

/** Removes each directory in `parent` that no running process has locked. */
function removeAbandoned(parent: string): void {
  for (const entry of readdirSync(parent, { withFileTypes: true })) {
    if (!entry.isDirectory()) continue

    try {
      const remove = claim(join(parent, entry.name))
      remove()
    } catch (error) {
      if (!(error instanceof LockHeldError)) throw error
    }
  }
}

/** Locks a directory, which need not exist yet. Returns a function that removes it. @throws LockHeldError */
function claim(path: string): () => void {
  const release = lockFile(`${path}.lock`)
  return () => {
    ifPossible(() => rmSync(path, { recursive: true, force: true }))
    release()
  }
}
