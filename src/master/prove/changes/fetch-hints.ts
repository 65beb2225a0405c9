/**
 * Asks the node which keys a block may have changed. The master fetches the Merkle proofs of those keys, and
 * compares the block's trie with its parent's on the trie nodes in them.
 *
 * The answers are only hints: a wrong key costs a proof, and a missing one is noticed when the tries are
 * compared. So responses are read leniently, and a call that the node refuses yields no keys.
 */
import { KeySet, type StateKeys } from '#ethereum/chain/proof/state-keys.ts'
import { systemTypeOf } from '#ethereum/chain/transaction/system-types.ts'
import { type Hex, toHex } from '#base/lib/bytes.ts'
import { isResponseTooLarge, isTimeout } from '#master/client/calls.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { WITNESS_METHODS } from '#master/client/fetch-witness.ts'
import { systemKeys } from '#master/prove/proofs/static-keys.ts'
import type { BlockWithParent } from './change-source.ts'

/**
 * The most keys that are taken from one response. A block of 1 billion gas writes at most 10⁹ / 5,000 =
 * 200,000 slots.
 */
const KEYS_MAX = 250_000
/** The most calls that are traced for a block's system transactions, such as Polygon's state syncs. */
const INNER_CALLS_MAX = 1_000
const ADDRESS = /^0x[\da-f]{40}$/i
const SLOT = /^0x[\da-f]{1,64}$/i
/** A JSON string with an address or a 32-byte word. Configs omit the `0x`. */
const QUOTED_KEY = /"(?:0x)?([\da-f]{40}|[\da-f]{64})"/gi
/** The leading zeros of a 32-byte word that holds an address. */
const ADDRESS_PADDING = '0'.repeat(24)

export interface LikelyKeys {
  readonly keys: StateKeys
  /** False if the node has no tracer, or could not trace the block. */
  readonly isTraced: boolean
}

/**
 * Returns the keys that the block's transactions wrote, and those that Ethereum's protocol writes around them.
 *
 * @throws Fault master/client-lost, master/client-busy
 */
export async function fetchLikelyKeys(
  client: ExecutionClient,
  { header, body }: BlockWithParent,
): Promise<LikelyKeys> {
  const keys = systemKeys(header)
  for (const { address } of body.withdrawals ?? []) keys.add(toHex(address))
  for (const { beneficiary } of body.ommers) keys.add(toHex(beneficiary))
  if (body.transactions.length === 0) return { keys, isTraced: true }

  // Trace the block. The fallback names it by number, because geth's trace_* takes no hash. After a reorg it
  // may trace another block, which only makes the hints worse.
  const traces =
    (await trace(client, header.hash, { diffMode: true })) ??
    (await ask(client, 'trace_replayBlockTransactions', `0x${header.number.toString(16)}`, ['stateDiff']))
  if (!Array.isArray(traces)) return { keys, isTraced: false }

  addTracedKeys(keys, traces)
  return { keys, isTraced: true }
}

/** Adds the keys from the traces of a block's transactions, in the format of `prestateTracer` or of `stateDiff`. */
function addTracedKeys(keys: KeySet, traces: readonly unknown[]): void {
  let count = 0
  for (const traced of traces) {
    const { result, stateDiff } = fieldsOf(traced)
    for (const state of [fieldsOf(result)['pre'], fieldsOf(result)['post'], stateDiff]) {
      for (const [address, account] of Object.entries(fieldsOf(state))) {
        const slots = Object.keys(fieldsOf(fieldsOf(account)['storage'])).filter((slot) => SLOT.test(slot))
        count += 1 + slots.length
        if (count > KEYS_MAX) return

        if (ADDRESS.test(address)) keys.add(address.toLowerCase() as Hex, slots.map(normalizeSlot))
      }
    }
  }
}

/** Returns a storage key as 32 bytes in lower case. */
function normalizeSlot(slot: string): Hex {
  return `0x${slot.slice(2).toLowerCase().padStart(64, '0')}`
}

/**
 * Yields further lists of addresses and storage keys, cheapest first. Each list costs a call, which is made only
 * when the list is requested.
 *
 * @throws Fault master/client-lost, master/client-busy
 */
export async function* fetchFurtherKeys(
  client: ExecutionClient,
  { header, parent, body }: BlockWithParent,
): AsyncGenerator<Iterable<Hex>, undefined> {
  const { hash } = header

  // Senders, and the addresses in logs, such as those of system transactions.
  yield keysIn(await ask(client, 'eth_getBlockReceipts', hash))

  // Accounts that the chain's rules name: recipients of fees, and contracts that a fork replaces.
  yield keysIn((await ask(client, 'debug_chainConfig')) ?? (await ask(client, 'admin_nodeInfo')))

  // The calls of system transactions, which a node may leave out of a block's trace.
  const calls = body.transactions.flatMap(({ type, raw }) => systemTypeOf(type)?.innerCalls?.(raw) ?? [])
  for (const call of calls.slice(0, INNER_CALLS_MAX)) {
    const options = { tracer: 'prestateTracer', tracerConfig: { disableCode: true } }
    yield keysIn(await ask(client, 'debug_traceCall', call, parent.hash, options))
  }

  // The recipients of withdrawals that have an unknown layout or root.
  if (body.withdrawals === undefined && header.withdrawalsRoot !== undefined)
    yield keysIn(fieldsOf(await ask(client, 'eth_getBlockByHash', hash, false))['withdrawals'])

  // All state that the transactions touched. This can add keys to the trace of `fetchLikelyKeys`, whose diff
  // mode in geth omits an account that was empty and that the tracer wrongly takes for destroyed.
  yield keysIn(await trace(client, hash, { includeEmpty: true }))

  // The accounts whose leaves have changed, if the node can list them.
  yield keysIn(await ask(client, 'debug_getModifiedAccountsByHash', parent.hash, hash))

  // The keys of the witness, which unlike a trace covers system calls. reth lists them, whereas geth does
  // not.
  let witness: unknown
  for (const method of WITNESS_METHODS) witness ??= await ask(client, method, hash)
  yield keysIn(fieldsOf(witness)['keys'])
}

/** Yields every address and 32-byte word in a JSON value, and the address in each word that holds one. */
function* keysIn(json: unknown): Generator<Hex> {
  let count = 0
  for (const [, found = ''] of JSON.stringify(json ?? null).matchAll(QUOTED_KEY)) {
    if (++count > KEYS_MAX) return
    const digits = found.toLowerCase()
    yield `0x${digits}`
    if (digits.length === 64 && digits.startsWith(ADDRESS_PADDING)) yield `0x${digits.slice(24)}`
  }
}

/** Traces a block with `prestateTracer`. Returns undefined like `ask`. */
function trace(
  client: ExecutionClient,
  hash: Hex,
  config: Readonly<Record<string, boolean>>,
): Promise<unknown> {
  const tracerConfig = { ...config, disableCode: true }
  return ask(client, 'debug_traceBlockByHash', hash, { tracer: 'prestateTracer', tracerConfig })
}

/** Returns a call's result, or undefined if the node refuses the call or the call is too heavy. */
async function ask(client: ExecutionClient, method: string, ...params: unknown[]): Promise<unknown> {
  try {
    const outcome = await client.request(method, params)
    return 'result' in outcome ? outcome.result : undefined
  } catch (error) {
    if (isTimeout(error) || isResponseTooLarge(error)) return undefined
    throw error
  }
}

/** Returns a JSON value as an object, or an empty object if it is none. */
function fieldsOf(json: unknown): Readonly<Record<string, unknown>> {
  return typeof json === 'object' && json !== null ? (json as Record<string, unknown>) : {}
}
