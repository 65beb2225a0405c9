/**
 * The work of the change source `walk`, divided among workers. Each compares some subtrees of the block's tries with
 * those of its parent (diff-states.ts), and gets its trie nodes through the one P2P connection of the main thread.
 *
 * A trie in which most children of the root differ is split there, and each child goes to the worker for its nibble.
 * That worker's cache then has the same subtree of the previous block. A walk therefore has at most three steps: the
 * root of the state, its subtrees with the small storage tries, and the subtrees of the large ones.
 *
 * Invariant: every pair of subtrees is either compared or handed on, so the parts add up to the whole difference.
 */
import { wordKey } from '#ethereum/chain/codec/map-key.ts'
import { decodeRlp, encodeRlp, type RlpItem } from '#ethereum/chain/codec/rlp.ts'
import { type AccountDiff, deltaFromDiffs, type SlotDiff } from '#ethereum/chain/delta/state-diff.ts'
import type { AccountLeaf } from '#ethereum/chain/proof/account-leaf.ts'
import { nibbleAt } from '#ethereum/chain/trie/nibbles.ts'
import type { SnapRequester } from '#ethereum/devp2p/peer.ts'
import type { Clock } from '#base/io/clock.ts'
import { TimeSlices } from '#base/io/time-slices.ts'
import type { TaskContext, Workers } from '#base/io/workers.ts'
import type { ProvenChanges } from './change-source.ts'
import { DIFF_LIMITS, diffSubtrees, type Side, stateTrie, type Subtree, tooLarge } from './diff-states.ts'
import type { NodeCache } from './node-table.ts'
import { snapNodes } from './snap-nodes.ts'

type Roots = Readonly<Record<Side, Uint8Array>>

/** What a comparison on a worker needs of the main thread. */
export interface PeerHost {
  /** Sends a snap request. Its fields, and those of the response, are the RLP of a list. */
  snap(request: {
    readonly what: Parameters<SnapRequester>[0]
    readonly fields: Uint8Array
    /** The size of the responses that this attempt of the task has had. */
    readonly receivedBytes: number
  }): Promise<Uint8Array>
  /** Reports that trie nodes keep arriving. */
  progress(): void
}

export type WalkTasks = ReturnType<typeof createWalkTasks>

/**
 * Compares two states, and returns their difference.
 *
 * @throws the errors of `diffStates` and of `host.snap`
 */
export async function walkTries(
  roots: Roots,
  {
    workers,
    host,
    signal,
  }: { readonly workers: Workers<WalkTasks>; readonly host: PeerHost; readonly signal: AbortSignal },
): Promise<ProvenChanges> {
  // Apply the limit on bytes to all comparisons together too. Each reports its own sum, which starts over if it is repeated.
  const received: number[] = []
  const newHost = (): PeerHost => {
    const index = received.push(0) - 1
    const snap: PeerHost['snap'] = async (request) => {
      received[index] = request.receivedBytes
      if (received.reduce((sum, bytes) => sum + bytes) <= DIFF_LIMITS.bytesMax) return host.snap(request)
      throw tooLarge(`${DIFF_LIMITS.bytesMax} bytes of trie nodes and code`)
    }
    return { ...host, snap }
  }

  const lanes = workers.count()
  const parts: Uint8Array[] = []

  for (let left = stateTrie(roots); left.length > 0;) {
    const byLane = Map.groupBy(left, ({ pair: { path } }) => nibbleAt(path, 0) % lanes)
    const results = await Promise.all(
      [...byLane].map(([lane, subtrees]) =>
        workers.run(
          'compareSubtrees',
          { roots, subtrees, splits: lanes > 1 },
          { lane, host: newHost(), signal },
        ),
      ),
    )
    parts.push(...results.map(({ packed }) => packed))
    left = results.flatMap(({ rest }) => rest)
  }
  return workers.run('joinDiffs', parts)
}

/** Creates the tasks of one worker. */
export function createWalkTasks({ clock, cache }: { readonly clock: Clock; readonly cache: NodeCache }) {
  return {
    /** Compares subtrees. Returns the differences that it has found, and the subtrees that it hands on. */
    async compareSubtrees(
      input: { readonly roots: Roots; readonly subtrees: readonly Subtree[]; readonly splits: boolean },
      context: TaskContext<PeerHost>,
    ): Promise<{ readonly packed: Uint8Array; readonly rest: readonly Subtree[] }> {
      const deps = { ...diffDepsOf(input.roots, context, clock), cache }
      const { accounts, rest } = await diffSubtrees(input.subtrees, input.splits, deps)
      return { packed: encodeRlp(accounts.map(packAccount)), rest }
    },

    /** Builds the delta from the differences that all comparisons have found, in the order of their steps. */
    joinDiffs(parts: readonly Uint8Array[]): ProvenChanges {
      // An account comes first with its leaves, and again from each worker that has compared a part of its storage.
      const accounts = new Map<string, AccountDiff & { slots: SlotDiff[] }>()
      for (const part of parts) {
        for (const item of decodeRlp(part, {
          bytesMax: part.length,
          itemsMax: part.length,
        }) as readonly Packed[]) {
          const account = unpackAccount(item)
          const first = accounts.getOrInsert(wordKey(account.hash), account)
          if (first !== account) first.slots = first.slots.concat(account.slots)
        }
      }
      return deltaFromDiffs([...accounts.values()])
    },
  }
}

/** Returns what `diffStates` needs to get its trie nodes over snap/1 from a task's host. */
export function diffDepsOf(roots: Roots, { request, signal }: TaskContext<PeerHost>, clock: Clock) {
  let receivedBytes = 0
  const sendRequest: SnapRequester = async (what, fields) => {
    const response = await request('snap', { what, fields: encodeRlp(fields), receivedBytes })
    receivedBytes += response.length
    return decodeRlp(response) as readonly RlpItem[]
  }

  return {
    source: snapNodes(sendRequest, roots, signal),
    slices: new TimeSlices(clock, signal),
    // Ignore a failure of the host, because the next request fails too.
    onProgress: () => void request('progress', undefined).catch(() => {}),
  }
}

/** An account's hash, its fields before and after, its new code, and the hash and both values of each slot. */
type Packed = readonly [Uint8Array, Fields, Fields, Fields, Fields]
/** A list that is empty if the value is undefined. */
type Fields = readonly Uint8Array[]

function packAccount({ hash, before, after, code, slots }: AccountDiff): Packed {
  const values: Uint8Array[] = []
  for (const slot of slots) values.push(slot.hash, slot.before, slot.after)

  return [
    hash,
    before ? [before.nonce, before.balance, before.codeHash, before.storageRoot] : [],
    after ? [after.nonce, after.balance, after.codeHash] : [],
    code ? [code] : [],
    values,
  ]
}

function unpackAccount([hash, before, after, [code], values]: Packed): AccountDiff & { slots: SlotDiff[] } {
  const slots: SlotDiff[] = []
  for (let i = 0; i < values.length; i += 3)
    slots.push({ hash: values[i], before: values[i + 1], after: values[i + 2] } as SlotDiff)

  // Copy the code, because a delta keeps it, and a view would keep the whole part.
  const leafOf = ([nonce, balance, codeHash, storageRoot]: Fields) =>
    nonce && ({ nonce, balance, codeHash, storageRoot } as AccountLeaf)
  return { hash, before: leafOf(before), after: leafOf(after), code: code?.slice(), slots }
}
