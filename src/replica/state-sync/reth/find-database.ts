/** Chooses the database of this chain among the files that may belong to a reth on this machine. */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { Fault } from '#base/lib/fault.ts'
import { type MdbxFile, readCommit } from './mdbx.ts'
import { hasBlock, readCheckpoint } from './tables.ts'

/**
 * The attempts to read a file's genesis and newest block. An attempt fails if reth commits meanwhile, which
 * is rare, because it reads only a few pages.
 */
const ATTEMPTS_MAX = 8

export interface RethFiles {
  /** True if the operator has named the file. It is then an error if the file is of another chain. */
  readonly isNamed: boolean
  /** Lists the paths of the files to try. */
  list(): readonly string[]
  /** Opens a file read-only. @throws Fault reth-db/not-readable */
  open(path: string): MdbxFile & Disposable
}

/** A database that can be used, or a file that cannot, with the reason. */
export type FoundDatabase =
  /** `number` is the newest block in the database. */
  | { readonly path: string; readonly number: number; readonly fault?: undefined }
  | { readonly path: string; readonly fault: Fault }

interface KnownChain {
  readonly genesisHash: BlockHash
  hashAt(number: number): BlockHash | undefined
}

/**
 * Returns the best database with the chain's genesis: one that is at a canonical block, and then the newest. If there is
 * none, it returns the first file that cannot be used, with the reason, or undefined if there is no such file either.
 */
export function findDatabase(files: RethFiles, chain: KnownChain): FoundDatabase | undefined {
  const usable: { path: string; number: number; isCanonical: boolean }[] = []
  let failed: FoundDatabase | undefined
  for (const path of files.list()) {
    try {
      using file = files.open(path)
      usable.push({ path, ...probe(file, chain) })
    } catch (error) {
      if (!(error instanceof Fault) || !error.code.startsWith('reth-db/')) throw error
      if (files.isNamed || error.code !== 'reth-db/other-chain') failed ??= { path, fault: error }
    }
  }

  usable.sort((a, b) => Number(b.isCanonical) - Number(a.isCanonical) || b.number - a.number)
  return usable[0] ?? failed
}

/** Checks a database's genesis, and returns its newest block and whether that block is canonical. */
function probe(file: MdbxFile, chain: KnownChain): { number: number; isCanonical: boolean } {
  for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
    const read = readCommit(file, (commit) => {
      if (!hasBlock(commit, { hash: chain.genesisHash }))
        throw new Fault(
          'reth-db/other-chain',
          "the database has another genesis block: set --reth-datadir to the --datadir of this chain's node",
        )

      const { number } = readCheckpoint(commit)
      const hash = chain.hashAt(number)
      return { number, isCanonical: hash !== undefined && hasBlock(commit, { hash }) }
    })
    if (read !== undefined) return read.value
  }

  throw new Fault(
    'reth-db/not-readable',
    'the database changes during every read: wait until reth has synced',
  )
}
