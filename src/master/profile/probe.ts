/**
 * Probes a node: makes the calls that Drover depends on, at the depth at which it needs them, and
 * builds the node's profile from the results.
 *
 * A call counts as *offered* only if its result has the right content. An error with any code, a `null` and a
 * malformed result all count as a *refusal*, but a rate limit fails the whole probe (retrying-client.ts).
 *
 * For each kind of data, such as state or receipts, the probe finds the oldest block that has it. A *claim*
 * is the range that the node itself reports in `eth_capabilities`. A *window* is a range that moves with the
 * head, because the node prunes.
 *
 * A probe costs the node one witness and about 25 small calls, and up to 16 more for each kind of data whose
 * claim is missing or wrong. Receipts may take twice as many, or more if most blocks are empty.
 */
import { anyBlockFromRlp } from '#ethereum/chain/block/block-rlp.ts'
import { witnessFromJson } from '#ethereum/chain/block/witness.ts'
import {
  jsonBigint,
  jsonBytes,
  jsonFixed,
  jsonHash,
  jsonList,
  jsonNumber,
  jsonObject,
} from '#ethereum/chain/codec/json-fields.ts'
import { decodeRlp } from '#ethereum/chain/codec/rlp.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { equalBytes, toHex } from '#base/lib/bytes.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import { classifyError } from '#ethereum/rpc/dialect/client-errors.ts'
import type { ErrorKind } from '#ethereum/rpc/dialect/error-table.ts'
import { CODE } from '#ethereum/rpc/server/errors.ts'
import { isResponseTooLarge, isTimeout, type RpcOutcome } from '#master/client/calls.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { keysOfWitness, WITNESS_METHODS, type WitnessMethod } from '#master/client/fetch-witness.ts'
import { fetchRef } from '#master/client/fetch.ts'
import { type Claims, claimsFromJson } from './capabilities.ts'
import { findOldest } from './find-oldest.ts'
import {
  type ClientProfile,
  oldestAt,
  type Refusal,
  type Retention,
  type Selector,
  type WitnessSupport,
} from './profile.ts'
import { type TraceFormat, traceFormatField } from '#ethereum/chain/trace-format.ts'
import { probeTraceFormat } from '#ethereum/rpc/dialect/trace-format.ts'

const ZERO_ADDRESS = `0x${'00'.repeat(20)}`
/**
 * The deepest proof that is requested, because some nodes build an old proof by reverting every newer block.
 */
const PROOF_DEPTH_MAX = 256
/**
 * A claimed range is tested up to this many blocks above its oldest block, which the node may prune at any
 * time.
 */
const EDGE_BLOCKS = 16
/** How often a call at the head is attempted, if the head has moved each time that it was refused. */
const HEAD_ATTEMPTS_MAX = 3
/** A node that is this close to the block that it syncs to counts as synced. */
const SYNCED_WITHIN_BLOCKS = 32
/** How many blocks are sampled below the claimed receipts. */
const RECEIPT_SAMPLES = 6
/** How many of the sampled blocks must have transactions and all their receipts. */
const COMPLETE_SAMPLES_MIN = 2
/** How many blocks after each sample may be tried too. */
const FOLLOWING_SAMPLES_MAX = 10
const TEXT_CHARACTERS_MAX = 200
const EVERYTHING: Retention = { kind: 'offered', oldest: 0 }

/** The fields of a header that the probes need. They decode under any fork. */
type ProbedBlock = Pick<Header, 'number' | 'stateRoot'> & {
  readonly hash: string
  readonly parentHash: string
  readonly transactionCount: number
}

/** A refusal, with the code and kind of the node's error, or with the error of the transport. */
type Refused = Refusal & { readonly code?: number; readonly error?: ErrorKind; readonly cause?: unknown }
type Attempt<T> = { readonly kind: 'offered'; readonly value: T } | Refused
type BlockProbe = (block: ProbedBlock) => Promise<Attempt<unknown>>

/**
 * Probes a node and returns its profile.
 *
 * @param heavy the connection for witnesses
 * @throws Fault master/client-error if the node has no latest block, and the errors of
 *   ExecutionClient.request if it stops responding
 */
export async function probeClient(client: ExecutionClient, heavy: ExecutionClient): Promise<ClientProfile> {
  const head = await latestBlock(client)
  const [version, isDev, claims] = await Promise.all([
    attempt(client, ['web3_clientVersion', []], (text) =>
      typeof text === 'string' ? printable(text) : false,
    ),
    isDevNode(client),
    fetchClaims(client),
  ])
  const served = isDev ? DEV_NODE : await probeData(client, { heavy, head, claims })

  return {
    version: valueOf(version),
    head: head.number,
    isDev,
    heads: client.connection?.().heads ?? 'polling',
    ...served,
    ...traceFormatField(isDev ? 'reth' : await probeTraces(client)),
  }
}

/**
 * Fetches what the node says that it retains.
 *
 * @throws the errors of ExecutionClient.request if it stops responding
 */
export async function fetchClaims(client: ExecutionClient): Promise<Claims> {
  return valueOf(await attempt(client, ['eth_capabilities', []], claimsFromJson)) ?? {}
}

type DataProfile = Omit<ClientProfile, 'version' | 'head' | 'isDev' | 'heads'>

/**
 * The profile of a node for local development, such as anvil, which keeps everything. Its old blocks are not
 * probed, because a node that forks another chain would fetch them from a remote node.
 */
const DEV_NODE: DataProfile = {
  notReadyReason: undefined,
  witness: { kind: 'refused', reason: 'not needed with a dev node' },
  rawBlocks: 'hash',
  rawReceipts: 'hash',
  state: EVERYTHING,
  stateproofs: EVERYTHING,
  blocks: EVERYTHING,
  receipts: EVERYTHING,
  logs: EVERYTHING,
  storedReceipts: EVERYTHING,
  tx: EVERYTHING,
}

/** Finds the format of the node's `trace_*` methods, or returns undefined if it has none. */
function probeTraces(client: ExecutionClient): Promise<TraceFormat | undefined> {
  return probeTraceFormat(async (...call) => {
    const found = await attempt(client, call, () => true)
    if (found.kind === 'offered') return undefined
    return found.error === 'unsupported' || found.cause !== undefined ? 'unsupported' : found.code
  })
}

/** Recognises a dev node by a method that anvil and hardhat both have. */
async function isDevNode(client: ExecutionClient): Promise<boolean> {
  const isMetadata = (result: unknown): boolean => 'instanceId' in jsonObject(result, 'metadata')
  return (await attempt(client, ['hardhat_metadata', []], isMetadata)).kind === 'offered'
}

interface Context {
  readonly heavy: ExecutionClient
  readonly head: ProbedBlock
  readonly claims: Claims
}

/** Probes which data the node serves, and for which blocks. */
async function probeData(client: ExecutionClient, { heavy, head, claims }: Context): Promise<DataProfile> {
  const measure = (probe: BlockProbe, claim: Retention | undefined, depthMax = head.number) =>
    measureRetention(client, probe, { head, claim, depthMax })

  const timedOut = new Set<'state' | 'stateproofs'>()
  const noteTimeout = (range: 'state' | 'stateproofs') => (found: Attempt<unknown>) => {
    if (found.kind === 'refused' && (isTimeout(found.cause) || found.error === 'timeout')) timedOut.add(range)
    return found
  }

  const [syncing, witness, rawBlocks, state, proofs, blocks, receipts] = await Promise.all([
    describeSync(client, head.number),
    probeWitness(client, heavy, head),
    probeSelector(client, 'debug_getRawBlock', head, (raw) => isRlpOf(raw, head)),
    measure((block) => probeState(client, block).then(noteTimeout('state')), claims.state),
    measure(
      (block) => probeProof(client, block).then(noteTimeout('stateproofs')),
      claims.stateproofs ?? claims.state,
      PROOF_DEPTH_MAX,
    ),
    measure((block) => probeBlock(client, block), claims.blocks),
    measure((block) => probeReceipts(client, block), claims.receipts),
  ])
  const noCode = witness.kind === 'refused' && proofs.kind === 'offered' ? await probeCode(client) : undefined

  // The node is not ready while it syncs, or while it lacks state that it will have later. Without witnesses, a
  // master executes a block on its parent's state. A node that claims older states, but serves only the
  // head's so far, is therefore not ready either.
  const oldestState = oldestAt(state, head.number)
  const oldestProof = oldestAt(proofs, head.number)
  const servesNoOlderState = Math.min(oldestState, oldestProof) >= head.number
  const claimsOlderState = oldestAt(claims.state ?? state, head.number) < head.number
  const lacksParentState = witness.kind !== 'offered' && servesNoOlderState && claimsOlderState
  const isStateComing = lacksParentState || (state.kind === 'refused' && (await lacksHeadState(client, head)))
  const notReadyReason =
    syncing ?? (isStateComing ? 'it does not have the state of its newest blocks yet' : undefined)

  // Probe raw receipts at an old block, because the oldest receipts tend to be the smallest.
  const sample = (await blockAt(client, Math.min(head.number, oldestAt(receipts, head.number) + 1))) ?? head
  const rawReceipts = await probeSelector(client, 'debug_getRawReceipts', sample, Array.isArray)

  // Choose the claim that explains why the proofs end where they do. There is one only if they end as
  // claimed, or reach as far back as the state. Without one, `asWindow` assumes that their end moves with the
  // head.
  const isProofEndExplained = oldestProof <= oldestState || isAsClaimed(proofs, claims.stateproofs)
  const proofClaim = isProofEndExplained ? (claims.stateproofs ?? claims.state) : undefined

  const hasNoClaims = Object.values(claims).every((claim) => claim === undefined)
  const storedReceipts = await (hasNoClaims
    ? findStoredReceipts(client, head.number, receipts)
    : probeStoredReceipts(client, head.number, { blocks, receipts, logs: claims.logs }))

  return {
    notReadyReason,
    witness,
    rawBlocks,
    rawReceipts,
    state: asWindow(state, head.number, claims.state),
    stateproofs: noCode ?? asWindow(proofs, head.number, proofClaim),
    blocks,
    receipts,
    // Rely on the claims for the indexes, because no single call shows where an index ends.
    logs: claims.logs ?? receipts,
    tx: claims.tx ?? blocks,
    storedReceipts,
    ...(timedOut.size > 0 && { timedOut: [...timedOut] }),
  }
}

/**
 * Returns the blocks whose receipts the node stores. Its claim may end where only its transaction or log
 * index does, so older blocks are sampled. If they have a receipt for each transaction, the receipts reach as
 * far back as the blocks. Otherwise they end as claimed.
 */
async function probeStoredReceipts(
  client: ExecutionClient,
  head: number,
  found: Pick<ClientProfile, 'blocks' | 'receipts'> & { readonly logs: Retention | undefined },
): Promise<Retention | Refusal> {
  // Take the shorter of the ranges of receipts and logs. Nothing is left to sample if it reaches as far back
  // as the blocks.
  const { blocks, receipts, logs = receipts } = found
  const claimed = oldestAt(logs, head) > oldestAt(receipts, head) ? logs : receipts
  const oldestBlock = Math.max(1, oldestAt(blocks, head))
  const oldestClaimed = oldestAt(claimed, head)
  if (claimed.kind === 'refused' || oldestClaimed <= oldestBlock) return claimed

  // Prepare the result for receipts that turn out to be pruned. It always has a window, because reth with a
  // receipts log filter prunes as its head moves, although it claims no window.
  const pruned = { ...claimed, window: claimed.window ?? Math.max(0, head - oldestClaimed) }

  // Sample only blocks below the oldest one that the node claims. Its window is no guide, because a node that
  // has just begun to prune still has receipts below that window.
  const prunedTo = logs.kind === 'offered' && logs.oldest > oldestBlock ? logs.oldest : claimed.oldest
  const samples = [...samplesOf(oldestBlock, prunedTo)]

  // An empty block shows nothing, so also try the blocks after the samples until enough have had transactions.
  const following = Array.from({ length: FOLLOWING_SAMPLES_MAX }, (_, i) =>
    samples.map((one) => one + i + 1),
  ).flat()

  let complete = 0
  for (const number of new Set([...samples, ...following.filter((one) => one < prunedTo)])) {
    if (complete >= COMPLETE_SAMPLES_MIN && !samples.includes(number)) break

    const isComplete = await hasAllReceipts(client, number)
    if (isComplete === false) return pruned
    if (isComplete) complete++
  }

  // If too few blocks had transactions to tell, report only the claimed range, as a lower bound.
  return complete >= COMPLETE_SAMPLES_MIN ? blocks : { ...pruned, isLowerBound: true }
}

/**
 * Finds where the receipts of a node without claims end. `measured`, the range in which
 * `eth_getBlockReceipts` succeeds, may reach too far back, because an empty block passes that probe, and a
 * chain's first blocks are usually empty.
 */
async function findStoredReceipts(
  client: ExecutionClient,
  head: number,
  measured: Retention | Refusal,
): Promise<Retention | Refusal> {
  if (measured.kind === 'refused') return measured

  for (const number of samplesOf(Math.max(1, measured.oldest), head)) {
    const isComplete = await hasAllReceipts(client, number)
    if (isComplete) break
    if (isComplete === undefined) continue

    // This block lacks receipts, so search above it.
    const oldest = await findOldest(head, number, async (one) => (await hasAllReceipts(client, one)) === true)
    return { kind: 'offered', oldest, window: head - oldest }
  }

  // Treat a range that ends above block 1 as a window, because the node may prune further before the next
  // probe.
  return measured.oldest > 1 ? { ...measured, window: Math.max(0, head - measured.oldest) } : measured
}

/** Returns evenly spaced block numbers from `first` up to, but not including, `end`. */
function samplesOf(first: number, end: number): ReadonlySet<number> {
  const step = Math.max(0, end - first) / RECEIPT_SAMPLES
  return new Set(Array.from({ length: RECEIPT_SAMPLES }, (_, i) => Math.floor(first + step * i)))
}

/** Returns whether a block has a receipt for each transaction, or undefined if it is missing or empty. */
async function hasAllReceipts(client: ExecutionClient, number: number): Promise<boolean | undefined> {
  const block = await blockAt(client, number)
  if (block === undefined || block.transactionCount === 0) return undefined

  const isComplete = (list: unknown): boolean => jsonList(list, 'receipts').length >= block.transactionCount
  return (await attempt(client, ['eth_getBlockReceipts', [block.hash]], isComplete)).kind === 'offered'
}

/**
 * Describes the progress of the node's sync, or returns undefined if it is near its target or does not say.
 * Nodes also report progress while they build an index or await their first block, and those that sync in stages
 * show their target only in a stage.
 *
 * @throws the errors of ExecutionClient.request if it stops responding
 */
export async function describeSync(client: ExecutionClient, head: number): Promise<string | undefined> {
  const found = await attempt(client, ['eth_syncing', []], (progress) => {
    const { currentBlock, highestBlock, stages } = jsonObject(progress, 'progress')

    const reached = (Array.isArray(stages) ? stages : []).map((stage) => stage?.block ?? stage?.block_number)
    const target = [highestBlock, ...reached]
      .map(Number)
      .filter(Number.isSafeInteger)
      .reduce((a, b) => Math.max(a, b), 0)

    // Also report the downloaded blocks, because the head stays at 0 during a snap sync.
    const fetched = Number(currentBlock) > head ? `, and has downloaded ${Number(currentBlock)}` : ''
    return target > head + SYNCED_WITHIN_BLOCKS && `it is syncing, at block ${head} of ${target}${fetched}`
  })
  return valueOf(found)
}

/** Returns whether the node offers reads of state, but says that it has none yet, as during a snap sync. */
async function lacksHeadState(client: ExecutionClient, head: ProbedBlock): Promise<boolean> {
  const found = await probeState(client, head)
  return found.kind === 'refused' && (found.error === 'prunedState' || found.error === 'unavailable')
}

function isAsClaimed(found: Retention | Refusal, claim: Retention | undefined): boolean {
  return found.kind === 'offered' && found.oldest === claim?.oldest
}

/**
 * Treats a range that ends above block 0 as a window below the head, unless a claim explains where it ends.
 */
function asWindow(
  found: Retention | Refusal,
  head: number,
  claim: Retention | undefined,
): Retention | Refusal {
  if (found.kind === 'refused' || found.oldest === 0 || claim !== undefined) return found
  return { ...found, window: Math.max(0, head - found.oldest) }
}

/**
 * Finds the blocks at which `probe` succeeds. It first tests a block near the old end of the claim (or block
 * 1 without a claim), but at most `depthMax` below the head. If that succeeds, the claim is accepted.
 * Otherwise it searches for the oldest block that is served, unless not even the head is.
 */
async function measureRetention(
  client: ExecutionClient,
  probe: BlockProbe,
  { head, claim, depthMax }: { head: ProbedBlock; claim: Retention | undefined; depthMax: number },
): Promise<Retention | Refusal> {
  const isServed = async (number: number): Promise<boolean> => {
    const block = await blockAt(client, number)
    return block !== undefined && (await probe(block)).kind === 'offered'
  }

  // Choose the block to test. Skip block 0, because a node that prunes may still keep it, and stay a little
  // above the end of a claim, which the node may prune at any moment.
  const oldestClaimed = oldestAt(claim ?? EVERYTHING, head.number)
  const oldestTestable = Math.max(1, oldestClaimed)
  const margin =
    oldestTestable === 1 ? 0 : Math.min(EDGE_BLOCKS, Math.ceil((head.number - oldestTestable) / 8))
  const testBlock = Math.max(oldestTestable + margin, head.number - depthMax)
  const isTestBelowHead = testBlock < head.number

  // If that block is served, accept the claim. Without a claim, the range begins at that block, or at block 0.
  if (isTestBelowHead && (await isServed(testBlock))) {
    if (claim !== undefined) return claim
    return { kind: 'offered', oldest: testBlock === 1 && (await isServed(0)) ? 0 : testBlock }
  }

  // Test the head. If it is served, that confirms a claim which covers nothing but the head.
  const newest = await atHead(client, head, probe)
  if (newest.kind === 'refused') return refusal(newest.reason)
  if (claim !== undefined && oldestClaimed >= head.number) return claim

  // Search between the head and a block that has failed the test or is not claimed.
  const unserved = isTestBelowHead ? testBlock : oldestClaimed - 1
  const oldest = await findOldest(head.number, unserved, isServed)
  return { kind: 'offered', oldest, window: claim?.window }
}

function probeBlock(client: ExecutionClient, { hash }: ProbedBlock): Promise<Attempt<unknown>> {
  return attempt(client, ['eth_getBlockByHash', [hash, false]], (block) => probedBlock(block).hash === hash)
}

/**
 * Returns a refusal of proofs if the node serves no code. A proof has only the code's hash, so it is then of
 * no use to a master.
 */
async function probeCode(client: ExecutionClient): Promise<Refusal | undefined> {
  const found = await attempt(client, ['eth_getCode', [ZERO_ADDRESS, 'latest']], (code) =>
    jsonBytes(code, 'code'),
  )
  return found.kind === 'refused'
    ? refusal(`it is of no use without eth_getCode: ${found.reason}`)
    : undefined
}

function probeState(client: ExecutionClient, { hash }: ProbedBlock): Promise<Attempt<unknown>> {
  return attempt(client, ['eth_getBalance', [ZERO_ADDRESS, { blockHash: hash }]], (balance) =>
    jsonBigint(balance, 'a balance'),
  )
}

function probeProof(client: ExecutionClient, { hash, stateRoot }: ProbedBlock): Promise<Attempt<unknown>> {
  return attempt(client, ['eth_getProof', [ZERO_ADDRESS, [], { blockHash: hash }]], (proof) => {
    const [root] = jsonList(jsonObject(proof, 'a proof')['accountProof'], 'accountProof')
    if (root !== undefined && equalBytes(keccak256(jsonBytes(root, 'a node')), stateRoot)) return true
    throw new Fault('chain/malformed', 'its proofs do not lead to the state root')
  })
}

function probeReceipts(client: ExecutionClient, block: ProbedBlock): Promise<Attempt<unknown>> {
  return attempt(
    client,
    ['eth_getBlockReceipts', [block.hash]],
    (receipts) => jsonList(receipts, 'receipts').length > 0 || block.transactionCount === 0,
  )
}

/** Requests the witness of the head under each name of the method. */
async function probeWitness(
  client: ExecutionClient,
  heavy: ExecutionClient,
  head: ProbedBlock,
): Promise<WitnessSupport> {
  const refusals: (Refused & { readonly method: WitnessMethod })[] = []
  for (const method of WITNESS_METHODS) {
    const found = await atHead(client, head, ({ hash, parentHash }) =>
      attempt(heavy, [method, [hash]], (json) => {
        const isOfBlock = witnessFromJson(json).headers.some((rlp) => toHex(keccak256(rlp)) === parentHash)
        return isOfBlock && (keysOfWitness(json).keys.size > 0 ? ({ hasKeys: true } as const) : {})
      }),
    )
    if (found.kind === 'offered') return { kind: 'offered', method, ...found.value }

    // Count a witness that is too large as offered, because the node evidently has the method.
    if (isResponseTooLarge(found.cause) || found.error === 'tooLarge') return { kind: 'offered', method }
    refusals.push({ ...found, method })
  }

  // Look for a refusal that does not show that the method is missing. Block 0 has no witness, so every request fails
  // there, and only the kind of the error counts.
  const inconclusive = refusals.find(({ code, error, cause }) => {
    if (head.number === 0) return error !== 'unsupported' && code !== CODE.invalidParams
    return isTimeout(cause) || error === 'timeout' || error === 'unavailable'
  })
  if (inconclusive === undefined) return refusal((refusals[0] as Refused).reason)

  const reason = head.number === 0 ? 'the chain has no block after its genesis yet' : inconclusive.reason
  return { kind: 'unknown', method: inconclusive.method, reason }
}

/** Finds out whether a method accepts a block by hash, only by number, or not at all. */
async function probeSelector(
  client: ExecutionClient,
  method: string,
  { hash, number }: ProbedBlock,
  isValid: (result: unknown) => boolean,
): Promise<Selector> {
  if ((await attempt(client, [method, [hash]], isValid)).kind === 'offered') return 'hash'
  return (await attempt(client, [method, [quantity(number)]], isValid)).kind === 'offered' ? 'number' : 'none'
}

function isRlpOf(raw: unknown, { hash }: ProbedBlock): boolean {
  return anyBlockFromRlp(decodeRlp(jsonBytes(raw, 'a raw block'))).header.hash === hash
}

/**
 * Runs a probe at the head. A refusal counts only if that block is still the head afterwards, and the node knew
 * it. Behind a load balancer, the call may have reached a node that is a block behind.
 */
async function atHead<T>(
  client: ExecutionClient,
  head: ProbedBlock,
  probe: (block: ProbedBlock) => Promise<Attempt<T>>,
): Promise<Attempt<T>> {
  let block = head
  for (let attempts = 1; ; attempts++) {
    const found = await probe(block)
    if (found.kind === 'offered' || found.cause !== undefined || attempts === HEAD_ATTEMPTS_MAX) return found

    const latest = await latestBlock(client)
    if (latest.hash === block.hash && found.error !== 'unknownBlock') return found
    block = latest
  }
}

/**
 * Makes a call and decodes its result. `decode` refuses a result by returning false or throwing a Fault.
 *
 * @throws the errors of ExecutionClient.request, if the node then responds to no other call either
 */
async function attempt<T>(
  client: ExecutionClient,
  [method, params]: readonly [string, readonly unknown[]],
  decode: (result: unknown) => T | false,
): Promise<Attempt<T>> {
  let outcome: RpcOutcome
  try {
    outcome = await client.request(method, params)
  } catch (cause) {
    if (!(cause instanceof Fault) || cause.code === 'master/client-busy') throw cause

    // Treat the failure as a refusal if the node responds to another call. A proxy may block a single method
    // by closing the connection, or by never responding to it.
    if (!isResponseTooLarge(cause)) await fetchRef(client, 'latest')
    return { ...refusal(messageOf(cause)), cause }
  }

  if ('error' in outcome)
    return {
      ...refusal(String(outcome.error.message)),
      code: outcome.error.code,
      error: classifyError(outcome.error, method),
    }
  if (outcome.result === null || outcome.result === undefined) return refusal('it returned null')

  try {
    const value = decode(outcome.result)
    return value === false ? refusal('its result is not for the requested block') : { kind: 'offered', value }
  } catch (error) {
    if (!(error instanceof Fault)) throw error
    return refusal(messageOf(error))
  }
}

function valueOf<T>(found: Attempt<T>): T | undefined {
  return found.kind === 'offered' ? found.value : undefined
}

async function latestBlock(client: ExecutionClient): Promise<ProbedBlock> {
  const found = await attempt(client, ['eth_getBlockByNumber', ['latest', false]], probedBlock)
  if (found.kind === 'offered') return found.value
  throw new Fault('master/client-error', `the node returned no latest block: ${found.reason}`)
}

async function blockAt(client: ExecutionClient, number: number): Promise<ProbedBlock | undefined> {
  return valueOf(await attempt(client, ['eth_getBlockByNumber', [quantity(number), false]], probedBlock))
}

function probedBlock(result: unknown): ProbedBlock {
  const json = jsonObject(result, 'block')
  return {
    number: jsonNumber(json['number'], 'number'),
    hash: jsonHash(json['hash'], 'hash'),
    parentHash: jsonHash(json['parentHash'], 'parentHash'),
    stateRoot: jsonFixed(json['stateRoot'], 32, 'stateRoot'),
    transactionCount: jsonList(json['transactions'] ?? [], 'transactions').length,
  }
}

function quantity(number: number): string {
  return `0x${number.toString(16)}`
}

function refusal(reason: string): Refusal {
  return { kind: 'refused', reason: printable(reason) }
}

/** Makes a text from the node safe to print in a terminal. */
function printable(text: string): string {
  return text.slice(0, TEXT_CHARACTERS_MAX).replace(/[\p{Cc}\p{Cs}]/gu, ' ')
}
