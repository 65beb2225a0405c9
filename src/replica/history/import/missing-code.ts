/**
 * Completes a segment that lacks replaced code. A replica never sees the code that a block replaces between the feed's
 * start and its copy of the state, which an account does whenever it changes its delegation. An archive node still has it.
 */
import { TimeSlices } from '#base/io/time-slices.ts'
import type { Row } from '#base/io/storage/key-value.ts'
import { compareBytes, equalBytes, toHex } from '#base/lib/bytes.ts'
import { putSealedSegment, rowsOfSegment } from '#cluster/snapshot/repository/history.ts'
import { collectFault, type Repository } from '#cluster/snapshot/repository/repository.ts'
import { jsonBytes } from '#ethereum/chain/codec/json-fields.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import type { CallClient } from '#replica/backfill/fetch-block.ts'
import type { Catalog } from '#replica/history/catalog.ts'
import type { OldStateDeps } from '#replica/history/check-root.ts'
import type { StoreFacts } from '#replica/history/store-facts.ts'
import { HASH_BYTES } from '#store/base-state/entries.ts'
import type { SealedSegment } from '#store/chunks/manifest.ts'
import { codeHashIn } from '#store/rows/rows.ts'
import { mergeSegmentRows } from '#store/sealed/segment-builder.ts'
import {
  Cleared,
  constant,
  decodeTimeline,
  encodeTimeline,
  Kind,
  keyOfKind,
  padded,
} from '#store/sealed/timeline.ts'
import { withView } from '#store/store.ts'
import { ask, type Nodes, oldestState } from './node-state.ts'

/** The pause before a segment is tried again: without a permission or a master, without an archive, and after a search. */
const RETRY_MS = { unable: 5_000, pruned: 600_000, searched: 86_400_000 }

export interface MissingCodeDeps extends OldStateDeps {
  readonly catalog: Catalog
  readonly nodes: Nodes
}

export class MissingCode {
  readonly #deps: MissingCodeDeps
  /** When to try a segment again, by the hash of its index. */
  readonly #dueAtMs = new Map<string, number>()

  constructor(deps: MissingCodeDeps) {
    this.#deps = deps
  }

  /** Completes one served segment. Returns false if it has changed none. */
  async step(facts: StoreFacts, signal: AbortSignal): Promise<boolean> {
    const { catalog, local, nodes, store, openChain, clock } = this.#deps
    const chain = local.chain(facts)
    const isDue = ({ index }: SealedSegment): boolean => clock.nowMs() >= (this.#dueAtMs.get(index.hash) ?? 0)
    const segment = chain.find((one) => one.unknown > 0 && isDue(one))
    if (segment === undefined || !facts.isVerified) return false

    const postpone = (why: keyof typeof RETRY_MS): false => {
      this.#dueAtMs.set(segment.index.hash, clock.nowMs() + RETRY_MS[why])
      return false
    }
    if (nodes.masters().length === 0 || (await catalog.importPermission()) === undefined)
      return postpone('unable')

    postpone('pruned')
    const call = await firstWithState(nodes, segment.first - 1)
    if (call === undefined) return false

    const history = openChain(chain)
    const hasCode = (hash: Uint8Array): boolean =>
      (withView(store, (view) => view.stateAt(view.heads.head.number).code(hash)) ??
        history.code(hash, 0)) !== undefined
    const slices = new TimeSlices(clock, signal)
    const completed = await withMissingCode(segment, {
      repository: catalog.repository,
      call,
      hasCode,
      slices,
    })
    if (completed === undefined || catalog.stageOf(segment) !== 'served') return postpone('searched')

    await catalog.put(completed, 'served')
    if (completed.index.hash !== segment.index.hash) await catalog.remove(segment)
    return true
  }
}

async function firstWithState({ masters, clientOf }: Nodes, number: number): Promise<CallClient | undefined> {
  for (const call of masters().map(clientOf))
    if ((await collectFault([], oldestState(call, number, number))) !== undefined) return call
  return undefined
}

interface Deps {
  readonly repository: Repository
  readonly call: CallClient
  /** Reports whether the replica has code, in its state or in its history. */
  readonly hasCode: (hash: Uint8Array) => boolean
  readonly slices: Pick<TimeSlices, 'isOver' | 'pause'>
}

/**
 * Writes a segment with the code that the node has supplied, or returns undefined if that adds nothing.
 *
 * @throws Fault backfill/*, chain/malformed, snapshot/*
 */
async function withMissingCode(segment: SealedSegment, deps: Deps): Promise<SealedSegment | undefined> {
  const { repository, call, hasCode, slices } = deps
  const seen = new Set<string>()
  const found: Row[] = []
  let unknown = 0

  for await (const rows of rowsOfSegment(segment, repository)) {
    for (const row of rows) {
      const kind = row.key[HASH_BYTES]
      if (kind === Kind.cleared)
        unknown += decodeTimeline(row).versions.filter(
          ({ value }) => (value[0] as number) & Cleared.incomplete,
        ).length
      if (kind !== Kind.account) continue

      const { plain, versions } = decodeTimeline(row)
      for (const { block, value } of versions) {
        const hash = codeHashIn(value)
        if (hash === undefined || seen.has(toHex(hash))) continue
        seen.add(toHex(hash))
        if (hasCode(hash)) continue

        const address = plain && toHex(padded(plain, 20))
        const code =
          address && jsonBytes(await ask(call, 'eth_getCode', address, quantityText(block - 1)), 'code')
        if (code && equalBytes(keccak256(code), hash))
          encodeTimeline(constant(keyOfKind(hash, Kind.code), code), found)
        else unknown++
      }
    }
    if (slices.isOver()) await slices.pause()
  }
  if (unknown >= segment.unknown) return undefined

  const codes = [found.sort((a, b) => compareBytes(a.key, b.key))]
  return putSealedSegment(
    { ...segment, unknown },
    mergeSegmentRows([rowsOfSegment(segment, repository), codes]),
    deps,
  )
}
