/**
 * Simulated key-value store that survives restarts of its process. As with LMDB, a kill preserves every
 * committed transaction and nothing else. A process may be killed immediately before or after any commit,
 * even between two commits in the same turn. A power cut takes the store back to its last checkpoint.
 */
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import type { KeyValue } from '#base/io/storage/key-value.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Prng } from '#base/lib/prng.ts'
import { Killed, type Incarnation } from '#sim/world/incarnation.ts'
import { openStore } from '#store/open-store.ts'
import { noCompression } from './no-compression.ts'

export interface StoreDisk {
  /** All committed rows of this machine's store. Checkers read them too. */
  readonly kv: KeyValue
  /** Opens the store for one incarnation of the process. */
  open(incarnation: Incarnation, faults: StoreFaults, random: Prng): KeyValue
  /** Discards the commits since the last checkpoint. The process must have been killed. */
  crash(): void
  crashes(): number
  /** Calls `listener` after each commit. */
  onCommit(listener: () => void): void
}

export interface StoreFaults {
  /** Probability that the process is killed at a commit. */
  killAtCommit: number
  /** Probability that the process is killed after a commit that leaves a reorg incomplete. */
  killInSwitch: number
  /** If true, every write transaction fails because the disk is full. */
  full: boolean
}

const COMMITS_PER_CHECKPOINT = 23

export function createStoreDisk(): StoreDisk {
  const kv = memoryKeyValue()
  const listeners: (() => void)[] = []
  let commits = 0
  let crashes = 0
  return {
    kv,
    crash() {
      crashes++
      kv.loseUnsynced()
    },
    crashes: () => crashes,
    onCommit: (listener) => void listeners.push(listener),
    open(incarnation, faults, random) {
      kv.sync()
      const assertAlive = (): void => {
        if (!incarnation.isAlive()) throw new Killed('the process was killed')
      }
      return {
        read() {
          assertAlive()
          return kv.read()
        },
        clear(table) {
          assertAlive()
          if (random.chance(faults.killAtCommit)) kill(incarnation, 'before')
          kv.clear(table)
        },
        write(change) {
          assertAlive()
          if (faults.full) throw new Fault('store/disk-low', 'not enough disk space for the transaction')
          const isLast = random.chance(faults.killAtCommit)
          if (isLast && random.chance(0.5)) kill(incarnation, 'before')
          const result = kv.write(change)
          if (++commits % COMMITS_PER_CHECKPOINT === 0) kv.sync()
          for (const listener of listeners) listener()
          if (isLast) kill(incarnation, 'after')
          if (faults.killInSwitch > 0 && isMidReorg(kv) && random.chance(faults.killInSwitch))
            kill(incarnation, 'during a reorg, after')
          return result
        },
        sync() {
          assertAlive()
          kv.sync()
        },
        bytes: (table) => kv.bytes(table),
        close: () => Promise.resolve(),
      }
    },
  }
}

/** Reports whether the last commit is part of a reorg that needs further transactions. */
function isMidReorg(kv: KeyValue): boolean {
  const store = openStore(kv, { compress: noCompression })
  if (store.identity() === undefined) return false
  const storeView = store.view()
  storeView.release()
  return storeView.catchingUpTo !== undefined
}

function kill(incarnation: Incarnation, when: string): never {
  incarnation.killAndRestart(`is killed ${when} a commit`)
  throw new Killed('the process was killed')
}
