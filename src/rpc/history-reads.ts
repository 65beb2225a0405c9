/**
 * Finds the blocks that a forwarded call reads, and the kind of data that it needs of them. A gateway chooses a master
 * by that, and the master decides whether the response can be cached (docs/concepts/life-of-a-request.md).
 *
 * A call qualifies only if it names all its blocks: by number, by `earliest`, or by one hash of a block or a
 * transaction. Any other tag, or a default that stands for one, disqualifies it. Replicas have resolved those before.
 */
import { partReadBy } from './method-parts.ts'
import { type Method, methodOf } from './method-table.ts'
import { selectorsOf } from './pass-through/pin.ts'
import { type BlockParam, PASS_THROUGH, type PassThroughMethod, STATE_CONTEXT } from './pass-through/table.ts'
import { signatureOf } from './signature.ts'
import type { BlockRange } from './size-errors.ts'

export interface HistoryRead {
  /** Undefined if the call names a hash whose block is not known. */
  readonly range: BlockRange | undefined
  readonly named: NamedHash | undefined
  /** `receipts` includes logs. */
  readonly needs: 'blocks' | 'receipts' | 'state' | 'stateproofs'
}

export interface NamedHash {
  readonly hash: string
  readonly by: BlockParam['by']
}

interface Call {
  readonly method: string
  readonly params?: unknown
  /** The number of the block on the served chain that the call's hash names, if a replica knows it. */
  readonly blockNumber?: unknown
}

const HASH = /^0x[\da-f]{64}$/i
const QUANTITY = /^0x[\da-f]{1,13}$/i
const BY_TRANSACTION = /Transaction$|^trace_(transaction|get)$|^eth_get(Raw)?Transaction(ByHash|Receipt)$/
/** Methods whose block parameter does not decide their result. */
const UNDECIDED = /^(debug_traceBlock|drover_(transactionStatus|getLogs))$/
const FROM_RECEIPTS = /Logs|Receipt|^eth_feeHistory$|^ots_getBlock/

/** Describes what a call reads. Returns undefined if it may read the head, the pool, or no block at all. */
export function historyReadOf({ method, params, blockNumber }: Call): HistoryRead | undefined {
  const spec = blockSpecOf(method)
  const selectors = spec && selectorsOf(spec, params)
  if (spec === undefined || selectors === undefined || selectors.length === 0) return undefined
  const needs = needsOf(method)
  const [{ value: first, param }] = selectors as [(typeof selectors)[number]]
  if (typeof first === 'string' && HASH.test(first)) {
    if (selectors.some(({ value }) => value !== first)) return undefined
    const range = typeof blockNumber === 'number' ? { from: blockNumber, to: blockNumber } : undefined
    return { range, named: { hash: first.toLowerCase(), by: param.by }, needs }
  }
  const numbers = selectors.map(({ value, param }) => numberOf(value, param))
  if (numbers.some(Number.isNaN)) return undefined
  const lacksStart = spec.blocks.some(
    (one) => one.field === 'fromBlock' && !selectors.some(({ param }) => param === one),
  )
  const range = { from: lacksStart ? 0 : Math.min(...numbers), to: Math.max(...numbers) }
  return { range, named: undefined, needs }
}

/** Returns the block parameters of a method, or undefined if they do not decide its result. */
export function blockSpecOf(method: string): PassThroughMethod | undefined {
  if (UNDECIDED.test(method) || methodOf(method)?.where !== 'replica') return undefined
  return PASS_THROUGH.get(method) ?? { clients: '', blocks: blockParamsOf(method) }
}

/** Lists the parameters of a method that select a block. Those of debug_traceBlock are its `parentSelectors`. */
export function blockParamsOf(method: string): readonly BlockParam[] {
  if (method === 'debug_traceBadBlock') return [] // its block is on no chain
  if (method === 'debug_traceBlock')
    return [0, 1].map((index) => ({ index, by: 'block', defaultsToLatest: false }))
  return signatureOf(methodOf(method) as Method).params.flatMap(
    ({ type, mayBeNull }, index): BlockParam[] => {
      const end = (field: string, defaultsToLatest: boolean) => ({
        index,
        field,
        by: 'block' as const,
        defaultsToLatest,
      })
      if (type === 'stateContext') return [STATE_CONTEXT]
      if (type === 'filter') return [end('fromBlock', true), end('toBlock', true)]
      if (type === 'traceFilter')
        return [end('fromBlock', false), end('toBlock', true)].map((one) => ({
          ...one,
          ignoresBlockHash: true,
        }))
      if (type !== 'block' && type !== 'number' && type !== 'hash') return []
      const by = type === 'hash' && BY_TRANSACTION.test(method) ? 'transaction' : 'block'
      return [{ index, by, defaultsToLatest: mayBeNull }]
    },
  )
}

function numberOf(value: unknown, { by, ignoresTags }: BlockParam): number {
  if (by === 'transaction') return Number.NaN
  if (value === 'earliest') return ignoresTags ? Number.NaN : 0
  if (typeof value === 'string') return QUANTITY.test(value) ? Number(value) : Number.NaN
  return Number.isSafeInteger(value) && (value as number) >= 0 ? (value as number) : Number.NaN
}

function needsOf(method: string): HistoryRead['needs'] {
  if (FROM_RECEIPTS.test(method)) return 'receipts'
  if (method === 'eth_getProof') return 'stateproofs'
  const part = PASS_THROUGH.has(method) ? 'state' : partReadBy(method)
  return part === 'headers' || part === 'index' ? 'blocks' : 'state'
}
