/**
 * Caches the *site* of an `eth_call`, which is the part of its set-up that depends only on its block: the
 * header, the state and the EVM environment. The method's native fast path (fast-calls.ts) thus computes
 * these once for each head and each view (read transaction) of the store, instead of once for each call.
 */
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import type { Rules } from '#ethereum/chain/fork/rules.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import type { StateView } from '#ethereum/chain/state-view.ts'
import { environmentOf } from '#ethereum/evm/environment.ts'
import type { EvmEnvironment } from '#ethereum/revm/evm-values.ts'
import { blockSelector, LATEST } from '#ethereum/rpc/decode/params.ts'
import { rulesIfTrusted } from '#replica/rpc/view/block-rules.ts'
import type { RevisionOf } from '#replica/rpc/view/revision.ts'
import { type RpcContext, SEEKS_MAX, viewAndHeaderAt } from '#replica/rpc/view/rpc-context.ts'

/** The limit on cached sites. It is needed because callers can select any number of different blocks. */
const SITES_MAX = 64

/** A block at which calls run. */
export interface CallSite {
  readonly header: Header
  /**
   * The state after the block. Unlike the state that the ordinary path reads (`viewAt`), it does not report
   * missing keys for fetching.
   */
  readonly view: StateView
  /** Undefined unless they are trusted. */
  readonly rules: Rules | undefined
  /**
   * The EVM environments for calls with and without fees. As in geth, a call without fees sees a base fee of
   * zero. Undefined without trusted rules.
   */
  readonly environments: Readonly<Record<'priced' | 'free', EvmEnvironment>> | undefined
}

/** All that a site depends on. The cache is cleared when any of it changes. */
interface Basis extends Pick<RpcContext, 'storeView' | 'head' | 'announcedNumber'> {
  /** Changes when results that were read from an earlier view become stale (revision.ts). */
  readonly revision: string
}

/** The sites of the last view and head of one RPC thread. */
export class CallSites {
  readonly #revisionOf: RevisionOf
  /** The cached sites, by the JSON text of the block parameter. */
  readonly #sites = new Map<string, CallSite>()
  #basis: Basis | undefined

  constructor(revisionOf: RevisionOf) {
    this.#revisionOf = revisionOf
  }

  /**
   * Returns the site of a block parameter, or undefined if the replica holds no state, or that block's state
   * is too slow to read on this thread.
   *
   * @param block JSON text, which is empty for `latest`
   * @throws as `viewAt` does
   */
  at(block: string, context: RpcContext): CallSite | undefined {
    const { storeView, head, announcedNumber } = context
    const revision = this.#revisionOf(storeView)

    const basis = this.#basis
    const isSameView = basis?.storeView === storeView && basis.revision === revision
    if (!isSameView || basis.announcedNumber !== announcedNumber || !hasSameTags(basis.head, head)) {
      this.#sites.clear()
      this.#basis = { storeView, head, announcedNumber, revision }
    }

    const site = this.#sites.get(block) ?? findSite(block, context)
    if (site !== undefined && this.#sites.size < SITES_MAX) this.#sites.set(block, site)
    return site
  }
}

function findSite(block: string, context: RpcContext): CallSite | undefined {
  const { storeView } = context
  const { header } = viewAndHeaderAt(context, block === '' ? LATEST : blockSelector(JSON.parse(block), 1))

  // Give up if the store holds only transactions, receipts and logs (`index`), or if the block is so old that
  // reading one key takes too many seeks in the state history.
  if (storeView.holds === 'index' || storeView.seeksAt(header.number) > SEEKS_MAX) return undefined

  const rules = rulesIfTrusted(context, header)
  const priced = rules && environmentOf(header, rules, 'call')
  const environments = priced && { priced, free: { ...priced, baseFee: 0n } }
  return { header, view: storeView.stateAt(header.number), rules, environments }
}

function hasSameTags(a: HeadContext, b: HeadContext): boolean {
  return (
    a === b ||
    (a.head.hash === b.head.hash && a.safe.hash === b.safe.hash && a.finalized.hash === b.finalized.hash)
  )
}
