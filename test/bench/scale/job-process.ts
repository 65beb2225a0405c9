/** Entry file of the scale benchmark's own processes. Each runs one job, which it receives as a message. */
import { once } from 'node:events'
import { join } from 'node:path'
import { refOf } from '#ethereum/chain/block/frame.ts'
import { importPaths, openSyncedState } from '#service/replica/synced-state.ts'
import { decodeFrame, encodeFrame } from '#cluster/feed/codec/frame.ts'
import { assert } from '#base/lib/assert.ts'
import { openScope, type Scope } from '#base/lib/scope.ts'
import { createZstd } from '#base/io/node/compress/zstd.ts'
import { makeDirectory } from '#base/io/node/disk/make-directory.ts'
import { LocalProver } from '#master/execute/local-prover.ts'
import { END_KEY, type Entry, FIRST_KEY, keyOf } from '#store/base-state/entries.ts'
import { putSyncMarker, readSyncMarker, type StateSyncMarker } from '#store/base-state/sync-marker.ts'
import { addCodes, addRange, resetSyncedState } from '#store/base-state/synced-state.ts'
import { openLmdb } from '#store/lmdb/key-value.ts'
import { openStore } from '#store/open-store.ts'
import { withView, type Store } from '#store/store.ts'
import '#test/support/wasm.ts'
import { buildBlocks, RULES, startHeader } from './chain.ts'
import { codeOf, generateState, type Shape } from './state.ts'
import { measure } from './usage.ts'

const RANGE_ENTRIES = 20_000
const CODES_AT_ONCE = 1_000

const jobs = {
  /** Writes the state as the synced state of a replica, and returns its root. */
  async generate({ dataPath, shape }: { dataPath: string; shape: Shape }, scope: Scope) {
    makeDirectory(importPaths({ dataPath }).root) // makes the replica serve its state
    const copy = openSyncedState({ dataPath, freeDiskBytesMin: 0 }, 'writer', scope)
    const marker = { ...resetSyncedState(copy, refOf(startHeader(new Uint8Array(32)))), isVerified: true }
    for (let at = 0; at < shape.codes; at += CODES_AT_ONCE) {
      const length = Math.min(CODES_AT_ONCE, shape.codes - at)
      addCodes(
        copy,
        Array.from({ length }, (_, i) => codeOf(at + i)),
      )
    }
    let from = FIRST_KEY
    let entries = [] as Entry[]
    const root = generateState(shape, (entry) => {
      if (entries.length === RANGE_ENTRIES) {
        addRange(copy, { from, to: keyOf(entry), entries }, marker)
        ;[from, entries] = [keyOf(entry), []]
      }
      entries.push(entry)
    })
    addRange(copy, { from, to: END_KEY, entries }, marker)
    // The hash of the start block depends on the root, so it is known only now.
    const block = refOf(startHeader(root))
    copy.write((tx) =>
      putSyncMarker(tx, { ...(readSyncMarker(tx) as StateSyncMarker), since: block, readAt: block }),
    )
    return root
  },

  /** Returns the encoded frames of new blocks. */
  async build({ dataPath, shape, count }: { dataPath: string; shape: Shape; count: number }, scope: Scope) {
    const frames = withView(storeIn(dataPath, scope), (storeView) => buildBlocks(shape, count, storeView))
    return frames.map((frame) => encodeFrame(frame, createZstd()).slice())
  },

  /** Executes and proves blocks as a master does on its local store. The first `warmUp` are not measured. */
  async prove(
    { dataPath, frames, warmUp }: { dataPath: string; frames: Uint8Array[]; warmUp: number },
    scope: Scope,
  ) {
    const compress = createZstd()
    const prover = new LocalProver(storeIn(dataPath, scope), compress)
    const prove = (bytes: Uint8Array): void => {
      const { block } = decodeFrame(bytes, compress)
      const parent = { number: block.header.number - 1, hash: block.header.parentHash }
      const proof = prover.prove(block, RULES, parent)
      assert('frame' in proof && !proof.isFlatStateWrong, 'a master must prove every block on the flat state')
    }
    frames.slice(0, warmUp).forEach(prove)
    return measure(process.pid, async () => frames.slice(warmUp).forEach(prove))
  },
}

export type Jobs = typeof jobs

function storeIn(dataPath: string, scope: Scope): Store {
  const kv = openLmdb({ path: join(dataPath, 'store'), mode: 'writer', durable: false, access: 'random' })
  scope.defer(() => kv.close())
  return openStore(kv, { compress: createZstd(), copy: openSyncedState({ dataPath }, 'reader', scope) })
}

const [{ name, input }] = (await once(process, 'message')) as [{ name: keyof Jobs; input: never }]
const scope = openScope(name)
const output = await jobs[name](input, scope)
await scope.close()
process.send?.(output, () => process.disconnect?.())
