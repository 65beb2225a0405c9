/**
 * Observes the traits of a node's dialect (ethereum/chain/dialect.ts) in the methods in which replicas follow reth:
 * `trace_*` in reth's format, and `eth_callMany`. Each call runs a few instructions at an unused address. A trait stays
 * unobserved if the node refuses the call, or its response has an unexpected form.
 */
import type { JsonObject } from '#ethereum/chain/codec/json-fields.ts'
import type { ObservedTraits } from '#ethereum/chain/dialect.ts'
import { CODE } from '#ethereum/rpc/server/errors.ts'
import { type Client, firstOf, objectOf, resultOf } from './probe-results.ts'
import { NOBODY } from './probe-settings.ts'

const NEW_ACCOUNT = `0x${'d3'.repeat(20)}`
const NO_HASH = `0x${'00'.repeat(32)}`
const CALL = { from: NEW_ACCOUNT, to: NOBODY, gas: '0x7a120' }

/** Creates a contract that reverts, and then underflows the stack. */
const FAILING = '0x6460006000fd6000526005601b6000f05050'
/** ADDRESS, SELFDESTRUCT */
const SELF_DESTRUCTING = '0x30ff'
/** Reverts with `Panic(1)`. */
const PANICKING = '0x634e487b7160005260016020526024601cfd'
/** DUP1 on an empty stack, which uses all the gas. */
const UNDERFLOWING = '0x80'

/**
 * Observes what `trace_*` returns for calls, and for an unknown transaction.
 *
 * @throws the errors of ExecutionClient.request
 */
export async function probeParityCalls(client: Client): Promise<ObservedTraits> {
  const trace = async (code: string, types: readonly string[]) =>
    objectOf(await resultOf(client, 'trace_call', CALL, types, 'latest', withCode(code)))

  const failed = await trace(FAILING, ['trace', 'vmTrace'])
  const destructed = await trace(SELF_DESTRUCTING, ['trace', 'stateDiff'])
  if (failed === undefined || destructed === undefined) return {}

  const unknown = await client.request('trace_replayTransaction', [NO_HASH, []])
  const isNull = 'result' in unknown && unknown.result === null
  const isNotFound = 'error' in unknown && /not found/i.test(unknown.error.message)
  return {
    ...failureTraits(failed),
    ...selfDestructTraits(destructed),
    ...(await probeOverrides(client)),
    ...(isNull !== isNotFound && { unknownReplayIsNull: isNull }),
  }
}

/**
 * Observes what `trace_*` returns for the first transaction of a block.
 *
 * @throws the errors of ExecutionClient.request
 */
export async function probeParityTransaction(
  client: Client,
  { hash, from, blockNumber }: JsonObject,
): Promise<ObservedTraits> {
  const replayed = objectOf(await resultOf(client, 'trace_replayTransaction', hash, []))

  // The transaction matches only the first list.
  const filter = {
    fromBlock: blockNumber,
    toBlock: blockNumber,
    fromAddress: [from],
    toAddress: [NEW_ACCOUNT],
  }
  const matches = await resultOf(client, 'trace_filter', { ...filter, count: 1 })

  // A range that ends at block 0 is invalid if it starts at the latest block.
  const toGenesis = await client.request('trace_filter', [{ toBlock: '0x0' }])
  const isReversed = 'error' in toGenesis && toGenesis.error.code === CODE.invalidParams

  return {
    ...(await probeTraceGet(client, hash)),
    ...(replayed && { replayHasHash: 'transactionHash' in replayed }),
    ...(Array.isArray(matches) && { filterIntersects: matches.length === 0 }),
    ...(('result' in toGenesis || isReversed) && { filterFromHead: isReversed }),
  }
}

/**
 * Observes the gas and the errors of `eth_callMany`.
 *
 * @throws the errors of ExecutionClient.request
 */
export async function probeCallMany(client: Client): Promise<ObservedTraits> {
  const request = (code: string, ...transactions: object[]) =>
    client.request('eth_callMany', [[{ transactions }], { blockNumber: 'latest' }, withCode(code)])
  const errorOf = async (code: string) => {
    const outcome = await request(code, CALL)
    const error = 'result' in outcome ? objectOf(firstOf(firstOf(outcome.result)))?.['error'] : undefined
    return typeof error === 'string' ? error : undefined
  }

  const panic = await errorOf(PANICKING)
  const underflow = panic && (await errorOf(UNDERFLOWING))
  if (!panic || !underflow) return {}

  // Without a gas limit, the first call uses up the gas cap.
  const twice = await request(UNDERFLOWING, { to: NOBODY }, { to: NOBODY })
  const isExceeded = 'error' in twice && twice.error.message.includes('gas cap')
  return {
    gethPanics: panic.endsWith('assert(false)'),
    evm2Halts: underflow === 'EVM error: StackUnderflow',
    ...(('result' in twice || isExceeded) && { sharedGasCap: isExceeded }),
  }
}

function failureTraits({ trace, vmTrace }: JsonObject): ObservedTraits {
  const [outermost, creation] = Array.isArray(trace) ? trace.map(objectOf) : []
  const error = outermost?.['error']
  const reverted = objectOf(creation?.['result'])

  // Find whether `used` is the gas before or after the first instruction.
  const gas = objectOf(outermost?.['action'])?.['gas']
  const used = objectOf(objectOf(firstOf(objectOf(vmTrace)?.['ops']))?.['ex'])?.['used']

  return {
    ...(error !== undefined && { parityErrors: error === 'Stack underflow' }),
    ...(reverted && { revertedCreationOutput: 'output' in reverted }),
    ...(gas !== undefined && used !== undefined && { vmTraceEffects: Number(used) < Number(gas) }),
  }
}

function selfDestructTraits({ trace, stateDiff }: JsonObject): ObservedTraits {
  const action = objectOf(objectOf(Array.isArray(trace) ? trace[1] : undefined)?.['action'])
  const nonce = objectOf(objectOf(objectOf(stateDiff)?.[NEW_ACCOUNT])?.['nonce'])
  return {
    ...(action && { selfDestructToSelf: action['address'] === NOBODY }),
    ...(nonce && { addedAndRemovedAccounts: '+' in nonce }),
  }
}

/** Finds whether `trace_callMany` applies state overrides. A node that does not either ignores or rejects them. */
async function probeOverrides(client: Client): Promise<ObservedTraits> {
  const outcome = await client.request('trace_callMany', [[[CALL, []]], 'latest', withCode(PANICKING)])
  if ('error' in outcome) return outcome.error.code === CODE.invalidParams ? { callManyOverrides: false } : {}

  const output = objectOf(firstOf(outcome.result))?.['output']
  return output === undefined ? {} : { callManyOverrides: output !== '0x' }
}

/** Finds the argument that selects a transaction's outermost call: its empty address, or its position. */
async function probeTraceGet(client: Client, hash: unknown): Promise<ObservedTraits> {
  const selectsOutermost = async (path: readonly string[]): Promise<boolean> => {
    const address = objectOf(await resultOf(client, 'trace_get', hash, path))?.['traceAddress']
    return Array.isArray(address) && address.length === 0
  }

  if (await selectsOutermost([])) return { traceGetByAddress: true }
  return (await selectsOutermost(['0x0'])) ? { traceGetByAddress: false } : {}
}

function withCode(code: string): object {
  return { [NOBODY]: { code } }
}
