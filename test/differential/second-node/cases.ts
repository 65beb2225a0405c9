/** The requests of the second-node mode: each method of the tables at blocks of every age, and sends of every verdict. */
import { keccak256 } from 'viem'
import { createPrng } from '#base/lib/prng.ts'
import { type Block, exampleCalls, METHOD_NAMES } from '#ethereum/rpc/compare/example-calls.ts'
import { hasTrait, isSubmission, methodOf } from '#ethereum/rpc/methods/method-table.ts'
import { PASS_THROUGH } from '#ethereum/rpc/pass-through/table.ts'
import { type Hex, toHex } from '#test/e2e/geth/devnet.ts'
import { type JsonRpcResponse, rpcCall } from '#test/support/json-rpc.ts'
import { type Bed, BUSY, HEAD, type Senders } from './bed.ts'

export interface Case {
  readonly method: string
  readonly params: readonly unknown[]
  /** The block that its parameters were taken from. */
  readonly age: Age
}
export type Age = keyof typeof BUSY | 'sibling' | 'finalized'
export type Reply = Pick<JsonRpcResponse, 'result' | 'error'>

export const AGES = [...Object.keys(BUSY), 'sibling', 'finalized'] as readonly Age[]
/** They describe one node or its pool, or print the addresses in its memory. */
const EXEMPT =
  /^(txpool_|net_peerCount$|eth_(pendingTransactions|capabilities)$|drover_status$|debug_(getBadBlocks|printBlock)$)/
/** `runFilters` and `runSends` call these, and a WebSocket is needed for the first. */
const STATEFUL = /^eth_subscribe$|Filter/

/**
 * Lists the reads.
 *
 * @param isSmall takes one example of a method at each age, and only some of the methods that geth lacks
 * @throws if a method of the tables has none
 */
export async function listCases(bed: Bed, seed: number | string, isSmall: boolean): Promise<Case[]> {
  const prng = createPrng(seed)
  const methods = METHOD_NAMES.filter(
    (name) => !EXEMPT.test(name) && !STATEFUL.test(name) && !isSubmission(name),
  )
  await bed.net.importBlock(bed.archive, bed.sibling)
  const cases = new Map<string, Case>()
  for (const age of AGES) {
    const block = await blockOf(bed, age)
    for (const method of methods) {
      const isRare =
        PASS_THROUGH.get(method)?.clients.includes('geth') === false && method !== 'eth_getAccount'
      if (isSmall && isRare && age !== 'head') continue
      const examples =
        ownExamples(block)[method] ?? exampleCalls(method, block, prng).map(({ params }) => params)
      const all = examples.length > 0 ? examples : [blockParams(method, block)]
      for (const given of isSmall && method !== 'eth_getLogs' ? [prng.pick(all)] : all) {
        const params = JSON.parse(renamed(JSON.stringify(given), block, age)) as unknown[]
        const key = JSON.stringify([method, params])
        if (!cases.has(key)) cases.set(key, { method, params, age })
      }
    }
  }
  return [...cases.values()]
}

async function blockOf({ archive, chain, sibling }: Bed, age: Age): Promise<Block> {
  const { hash } =
    age === 'sibling' ? sibling : (chain[BUSY[age === 'finalized' ? 'recent' : age] - 1] ?? sibling)
  const block = (await archive.rpc('eth_getBlockByHash', hash, true)) as Block
  return { ...block, rlp: await archive.rpc('debug_getRawBlock', hash) }
}

/** Makes an example read its own block instead of `latest`, by a tag where the age is one. */
function renamed(params: string, { number }: Block, age: Age): string {
  if (age === 'head') return params
  const own = params.replaceAll('"latest"', `"${number}"`)
  return age === 'finalized' ? own.replaceAll(`"${number}"`, '"finalized"') : own
}

/** The examples of the methods that only Drover has, and further ones for traces. */
function ownExamples(block: Block): Readonly<Record<string, unknown[][]>> {
  const { number, hash, transactions } = block
  const { from, to, input, hash: transaction } = transactions[0] ?? {}
  const call = { from, to, input }
  const range = { fromBlock: toHex(Number(number) - 3), toBlock: number }
  return {
    drover_getLogs: [[range], [{ fromBlock: number }]],
    drover_getStateChanges: [[{ fromBlock: number, toBlock: number, address: to }]],
    drover_getBlockDelta: [[number], [hash]],
    drover_getStorageRange: [[to, null, null, number]],
    drover_transactionStatus: [[transaction]],
    drover_callWithNearestRules: [['eth_call', [call, number]]],
    drover_portableCall: [['eth_call', [call, number]]],
    debug_traceCall: [{ tracer: 'callTracer' }, {}].map((options) => [call, number, options]),
  }
}

/** Fills in only the parameters that select a block, which is enough for the routing of a call. */
function blockParams(method: string, { number, hash, transactions }: Block): unknown[] {
  const params: unknown[] = []
  for (const { index, by, isHashOnly, field } of methodOf(method)?.blocks ?? []) {
    const block = isHashOnly ? hash : number
    const value = by === 'transaction' ? transactions[0]?.hash : block
    params[index] ??= field ? { [field]: value } : value
  }
  return hasTrait(method, 'signs') ? [] : params
}

/** Sends one call, and returns its response without the envelope. */
export async function ask(url: string, method: string, params: readonly unknown[]): Promise<Reply> {
  const { result, error } = await rpcCall(url, method, params)
  return error === undefined ? { result } : { error }
}

/** Uses each kind of filter once, and returns the responses by name. Ids are left out. */
export async function runFilters(url: string): Promise<Map<string, Reply>> {
  const replies = new Map<string, Reply>()
  for (const [method, ...params] of [
    ['eth_newFilter', { fromBlock: toHex(BUSY.old), toBlock: toHex(HEAD) }],
    ['eth_newBlockFilter'],
    ['eth_newPendingTransactionFilter'],
  ] as const) {
    const created = await ask(url, method, params)
    replies.set(method, created.error ? created : { result: 'an id' })
    for (const next of created.error
      ? []
      : ['eth_getFilterLogs', 'eth_getFilterChanges', 'eth_uninstallFilter'])
      if (method !== 'eth_newPendingTransactionFilter' || next !== 'eth_getFilterChanges')
        replies.set(`${next} of ${method}`, await ask(url, next, [created.result]))
  }
  return replies
}

/** Sends a transaction for each verdict of a pool, and returns the responses by name. Hashes are left out. */
export async function runSends(url: string, senders: Senders): Promise<Map<string, Reply>> {
  const { untouched, used, funded, drained } = senders
  const to = untouched.address
  const first = await untouched.sign({ to })
  const sends: Readonly<Record<string, readonly [raw: Hex, method?: string, ...more: unknown[]]>> = {
    'a payment': [first],
    'the same again': [first],
    'another with its nonce': [await untouched.sign({ to, nonce: 0, value: 1n })],
    'a used nonce': [await used.sign({ to, nonce: 0, value: 1n })],
    'a used nonce, synchronously': [
      await used.sign({ to, nonce: 0, value: 2n }),
      'eth_sendRawTransactionSync',
    ],
    'the next nonce': [await used.sign({ to })],
    'a sender that the head has funded': [await funded.sign({ to })],
    'a sender that the head has drained': [await drained.sign({ to, value: 10n ** 18n })],
    'too little gas': [await untouched.sign({ to, gas: 1n })],
    'no transaction': ['0x01'],
    'a conditional one': [await used.sign({ to }), 'eth_sendRawTransactionConditional', {}],
    'a private one': [first, 'drover_sendPrivateRawTransaction'],
  }
  const replies = new Map<string, Reply>()
  for (const [name, [raw, method = 'eth_sendRawTransaction', ...more]] of Object.entries(sends)) {
    const reply = await ask(url, method, [raw, ...more])
    replies.set(`send ${name}`, reply.result === keccak256(raw) ? { result: 'its hash' } : reply)
  }
  return replies
}
