/**
 * Finds the block that a JSON-RPC call names, and what a node must have kept of it. This is written apart
 * from Drover's method table, so that a mistake there cannot hide in the stand-ins too.
 */
import type { Call } from '#test/support/rpc-server.ts'

export interface BlockUse {
  /** A hash, a hex number or a tag. */
  readonly block: string
  /** The position of the parameter that names it. */
  readonly index: number
  readonly needs: 'header' | 'body' | 'state' | 'parentState' | 'proof'
  /** Whether an unknown block gives `null` instead of an error. */
  readonly isNullIfUnknown: boolean
}

const USES: readonly (readonly [methods: RegExp, index: number, needs: BlockUse['needs']])[] = [
  [/^(eth_getHeaderBy|debug_getRawHeader)/, 0, 'header'],
  [/^(eth_get(Block|Uncle|(Raw)?TransactionByBlock|Logs)|debug_getRaw(Block|Receipts))/, 0, 'body'],
  [/^debug_(executionWitness|traceBlockBy|intermediateRoots)/, 0, 'parentState'],
  [/^eth_getProof$/, 2, 'proof'],
  [/^eth_getStorageAt$/, 2, 'state'],
  [/^eth_get(Balance|TransactionCount|Code|StorageValues)$/, 1, 'state'],
  [/^(eth_(call|estimateGas|createAccessList|simulateV1)|debug_traceCall)$/, 1, 'state'],
]

/** Returns undefined if the call names no block. */
export function blockUseOf({ method, params }: Call): BlockUse | undefined {
  const [, index, needs] = USES.find(([methods]) => methods.test(method)) ?? []
  if (index === undefined || needs === undefined) return undefined
  const param = params[index] as string | Readonly<Record<string, unknown>> | null | undefined
  const block =
    typeof param === 'object'
      ? (param?.['blockHash'] ?? param?.['blockNumber'] ?? param?.['fromBlock'])
      : param
  if (typeof block !== 'string') return undefined
  const isLookup = (needs === 'header' || needs === 'body') && /^eth_get(?!Logs)/.test(method)
  return { block: block.toLowerCase(), index, needs, isNullIfUnknown: isLookup }
}

export function isHash(block: string | undefined): boolean {
  return block?.length === 66
}
