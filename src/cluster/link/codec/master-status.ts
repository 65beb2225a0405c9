/**
 * Codec for the link messages that only a master sends: its status and its node's pending
 * transactions. The status contains the head that the master derives from the feed, and the state of its node.
 */
import { fromHex, type Hex } from '#base/lib/bytes.ts'
import type { ConditionCode } from '#base/telemetry/condition-table.ts'
import type { ErrorKind } from '#ethereum/rpc/dialect/error-table.ts'
import { type LinkReader, type LinkWriter, malformed } from './bytes.ts'
import { type LinkHead, readHead, readPassedHeads, writeHead, writePassedHeads } from './head.ts'
import type { ClientChain } from '#ethereum/chain/block/client-chain.ts'
import { readClientChain, writeClientChain } from './client-chain.ts'
import { TRACE_FORMATS, type TraceFormat } from '#ethereum/chain/trace-format.ts'

/** Asks a master for its node's current head, which becomes the block of the response. */
export const CLIENT_HEAD = 'drover_clientHead'

export interface MasterStatus {
  readonly kind: 'masterStatus'
  readonly phase: 'ready' | 'draining'
  /** One past the last feed position that the master has read. */
  readonly applied: number
  /** Undefined from startup until the next head is decided, because the head's position is not persisted. */
  readonly head: LinkHead | undefined
  /** The most recent heads that were decided before `head`. */
  readonly passed: readonly LinkHead[]
  /** Number of calls in flight to the node. */
  readonly inFlight: number
  readonly client: ClientStatus
  /**
   * The master that publishes without delay, according to this master's view of the feed. Undefined if
   * unknown.
   */
  readonly leader?: string | undefined
  /** Codes of the active conditions, as in a replica's status. */
  readonly conditions?: readonly ConditionCode[] | undefined
  /** A sentence that names two masters, their levels, and the first key at which their changes for a block differ. */
  readonly mismatch?: string | undefined
  readonly stopped?: StopReport | undefined
  readonly rules?: UntrustedRules | undefined
  /** Present together with `rules`. */
  readonly portable?: PortableSummary | undefined
  /** The feed's format of trace_*, for a gateway that has not heard from a replica. */
  readonly traceFormat?: TraceFormat | undefined
}

/** Describes, for operators, a block that a master can neither execute nor prove in another way. */
export interface StopReport {
  readonly block: number
  /** The reason and the remedy for each source. */
  readonly text: string
  /** Set if the block is invalid under trusted rules. Gateways learn of it as `ClientChain.isDisproved`. */
  readonly isDisproved?: true
}

/** Describes, for operators, why a master has no trusted rules for its node's head. */
export interface UntrustedRules {
  readonly reason: string
  /** The number of blocks in a row that the nearest rules have matched, if the operator can trust them. */
  readonly matched?: number | undefined
  /** Empty if the chain is meant to run without rules, which is then no problem. */
  readonly remedy: string
}

/** `suspended`: several samples have differed, so nodes serve all calls until the fingerprint changes. */
const PORTABLE_STATES = ['on', 'off', 'suspended'] as const

/** Describes, for operators, a master's part in portable calls. */
export interface PortableSummary {
  readonly state: (typeof PORTABLE_STATES)[number]
  /** The served calls that were repeated at the node since the master started. */
  readonly samples: number
  /** Why the last probe has failed. */
  readonly problem?: string | undefined
  /** The last sample that has differed, with both results. */
  readonly difference?: string | undefined
}

export interface ClientStatus {
  readonly state: ClientState
  /** The node's head number, as last seen by the master. */
  readonly number: number
  /** Number of blocks by which the node lags the highest head decided on the feed. */
  readonly behind: number
  readonly profile?: ClientSummary | undefined
  /** Undefined if it must not be followed: it has left the feed's finalized chain, or is a dev node, which may do so. */
  readonly chain?: ClientChain | undefined
}

/** The kinds of data that `eth_capabilities` reports on. */
export const RESOURCES = ['state', 'tx', 'logs', 'receipts', 'blocks', 'stateproofs'] as const
export type Resource = (typeof RESOURCES)[number]

/** Whether a node still serves a block that has left its chain. It is unknown until the first reorg. */
export const SIDE_CHAINS = ['unknown', 'kept', 'dropped'] as const
export type SideChains = (typeof SIDE_CHAINS)[number]

/** What gateways and operators learn of a node's profile. */
export interface ClientSummary {
  /** `web3_clientVersion`, or an empty string. */
  readonly version: string
  /** The source of the state on which the master executes blocks, such as `witness`, or `none`. */
  readonly source: string
  readonly sideChains: SideChains
  /** Set if it is neither geth nor a fork of it, so that some of its results are known to differ. */
  readonly isOtherClient?: boolean
  /** The oldest block for which the node has each resource. A resource that it does not serve is absent. */
  readonly oldest: Readonly<Partial<Record<Resource, number>>>
  /** The oldest block whose receipts and logs the node stores. `oldest` may only say where its indexes end. */
  readonly oldestReceipts?: number | undefined
}

/**
 * States of a node. `maintenance`: under a maintenance lease, so it may stall. `silent`: connected
 * but unresponsive.
 */
export const CLIENT_STATES = ['connected', 'maintenance', 'silent', 'unreachable'] as const
export type ClientState = (typeof CLIENT_STATES)[number]
const PHASES = ['ready', 'draining'] as const

export function writeMasterStatus(out: LinkWriter, status: MasterStatus): Uint8Array {
  const { head, client, mismatch, stopped, rules, portable, traceFormat } = status
  out.u8(PHASES.indexOf(status.phase)).u64(status.applied).u32(status.inFlight)
  out.u8(CLIENT_STATES.indexOf(client.state)).u64(client.number).u64(client.behind)
  out.u8(client.profile === undefined ? 0 : 1)
  if (client.profile !== undefined) writeClientSummary(out, client.profile)
  out.u8(client.chain === undefined ? 0 : 1)
  if (client.chain !== undefined) writeClientChain(out, client.chain)
  out.u8(head === undefined ? 0 : 1)
  if (head !== undefined) writeHead(out, head)
  writePassedHeads(out, status.passed)
  out.text(status.leader ?? '').codes(status.conditions)
  out.u8(mismatch === undefined ? 0 : 1)
  if (mismatch !== undefined) out.text(mismatch)
  out.u8(stopped === undefined ? 0 : 1)
  if (stopped !== undefined) out.u64(stopped.block).text(stopped.text)
  out.u8(rules === undefined ? 0 : 1)
  if (rules !== undefined) out.text(rules.reason).text(rules.remedy).optionalU64(rules.matched)
  out.u8(portable === undefined ? 0 : 1)
  if (portable !== undefined) {
    const { state, samples, problem = '', difference = '' } = portable
    out.u8(PORTABLE_STATES.indexOf(state)).u64(samples).text(problem).text(difference)
  }
  out.u8(traceFormat === undefined ? 0 : 1)
  if (traceFormat !== undefined) out.u8(TRACE_FORMATS.indexOf(traceFormat))
  return out.done()
}

export function readMasterStatus(reader: LinkReader): MasterStatus {
  return {
    kind: 'masterStatus',
    phase: reader.oneOf(PHASES),
    applied: reader.u64(),
    inFlight: reader.u32(),
    client: {
      state: reader.oneOf(CLIENT_STATES),
      number: reader.u64(),
      behind: reader.u64(),
      ...(reader.flag() && { profile: readClientSummary(reader) }),
      ...(reader.flag() && { chain: readClientChain(reader) }),
    },
    head: reader.flag() ? readHead(reader) : undefined,
    passed: readPassedHeads(reader),
    leader: reader.text() || undefined,
    conditions: reader.codes(),
    ...(reader.flag() && { mismatch: reader.text() }),
    ...(reader.flag() && { stopped: { block: reader.u64(), text: reader.text() } }),
    ...(reader.flag() && { rules: readUntrustedRules(reader) }),
    ...(reader.flag() && { portable: readPortableSummary(reader) }),
    ...(reader.flag() && { traceFormat: reader.oneOf(TRACE_FORMATS) }),
  }
}

function readUntrustedRules(reader: LinkReader): UntrustedRules {
  return { reason: reader.text(), remedy: reader.text(), ...(reader.flag() && { matched: reader.u64() }) }
}

function readPortableSummary(reader: LinkReader): PortableSummary {
  const state = reader.oneOf(PORTABLE_STATES)
  const samples = reader.u64()
  return { state, samples, problem: reader.text() || undefined, difference: reader.text() || undefined }
}

function writeClientSummary(out: LinkWriter, summary: ClientSummary): void {
  const { version, source, sideChains, oldest } = summary
  out.text(version).text(source).u8(SIDE_CHAINS.indexOf(sideChains))
  out.u8(summary.isOtherClient ? 1 : 0)
  for (const resource of RESOURCES) out.optionalU64(oldest[resource])
  out.optionalU64(summary.oldestReceipts)
}

function readClientSummary(reader: LinkReader): ClientSummary {
  const version = reader.text()
  const source = reader.text()
  const sideChains = reader.oneOf(SIDE_CHAINS)
  const other = reader.flag() && { isOtherClient: true }
  const oldest: Partial<Record<Resource, number>> = {}
  for (const resource of RESOURCES) if (reader.flag()) oldest[resource] = reader.u64()
  return {
    version,
    source,
    sideChains,
    ...other,
    oldest,
    ...(reader.flag() && { oldestReceipts: reader.u64() }),
  }
}

/** Maximum number of pending transactions per message. */
export const PENDING_BATCH_MAX = 1_024
/** Hash and age. */
const ENTRY_BYTES = 32 + 4
/** Added to the count of pending transactions if their texts follow. */
const HAS_TEXTS = 0x1_0000

/** What a subscriber receives of a pending transaction. `full` is the object of `eth_getTransactionByHash`. */
export type PendingForm = 'hash' | 'full'

export interface PendingTransaction {
  readonly hash: Hex
  /** Time since the node announced the transaction. */
  readonly ageMs: number
  /** The full transaction, if the gateway wants it and the node has sent it. */
  readonly json?: string
}

/** Consecutive transactions of a master's stream, which has the same order at every gateway. */
export interface PendingBatch {
  /** A random id, which is new after each start of the master. */
  readonly stream: number
  /** The offset of the first transaction in that stream, or of the next one if there is none. */
  readonly offset: number
  readonly transactions: readonly PendingTransaction[]
}

/** Writes the hashes and ages. If any transaction is full, a text for each follows, which may be empty. */
export function writePending(out: LinkWriter, { stream, offset, transactions }: PendingBatch): Uint8Array {
  out.u32(stream).u64(offset)
  const hasTexts = transactions.some(({ json }) => json)
  out.u32(transactions.length + (hasTexts ? HAS_TEXTS : 0))
  for (const { hash, ageMs } of transactions) out.raw(fromHex(hash)).u32(ageMs)
  if (hasTexts) for (const { json = '' } of transactions) out.text(json)
  return out.done()
}

export function readPending(reader: LinkReader): PendingBatch {
  return { stream: reader.u32(), offset: reader.u64(), transactions: readTransactions(reader) }
}

function readTransactions(reader: LinkReader): readonly PendingTransaction[] {
  const field = reader.u32()
  const count = field < HAS_TEXTS ? field : field - HAS_TEXTS
  if (count > PENDING_BATCH_MAX || count * ENTRY_BYTES > reader.remaining())
    throw malformed(`invalid number of pending transactions (${count})`)
  const hashes = Array.from({ length: count }, () => ({ hash: reader.hash(), ageMs: reader.u32() }))
  if (field < HAS_TEXTS) return hashes
  const texts = hashes.map(() => reader.text())
  if (texts.every((json) => json === '')) throw malformed('pending transactions have only empty objects')
  return hashes.map((one, i) => (texts[i] ? { ...one, json: texts[i] } : one))
}

/**
 * The member `history` of a master's response to a read of old blocks.
 *
 * - `fetched`: the blocks are finalized, and the node has responded without a check of its head.
 * - `cached`: the same, but the call did not reach the node.
 * - `incomplete`: the node may have pruned the data, which its result does not show.
 */
export type HistoryMark = 'fetched' | 'cached' | 'incomplete'

/** The JSON text of a result or of an error object. */
export interface MasterResponse {
  readonly kind: 'result' | 'error'
  readonly json: string
  readonly errorKind?: ErrorKind | undefined
  readonly history?: HistoryMark | undefined
  /** Set on the rejection of a transaction that an earlier request has delivered to the node. */
  readonly isDuplicate?: true | undefined
  /** The length of a result that is streamed. */
  readonly bytes?: number | undefined
}

const RESPONSE_PREFIX =
  /^\{"jsonrpc":"2\.0","id":1,(?:"history":"(\w+)",)?(?:"errorKind":"(\w+)",)?("isDuplicate":true,)?(?:"bytes":(\d+),)?"(result|error)":/

/** Writes a master's JSON-RPC response. Its members have a fixed order, so that a gateway need not parse it. */
export function writeMasterResponse({
  kind,
  json,
  history,
  errorKind,
  isDuplicate,
  bytes,
}: MasterResponse): string {
  return `${JSON.stringify({ jsonrpc: '2.0', id: 1, history, errorKind, isDuplicate, bytes }).slice(0, -1)},"${kind}":${json}}`
}

/** Reads what `writeMasterResponse` has written. Returns undefined for any other text. */
export function readMasterResponse(text: string): MasterResponse | undefined {
  const [prefix, history, errorKind, duplicate, bytes, kind] = RESPONSE_PREFIX.exec(text) ?? []
  if (prefix === undefined) return undefined
  return {
    kind,
    json: text.slice(prefix.length, -1),
    history,
    errorKind,
    ...(duplicate && { isDuplicate: true }),
    ...(bytes && { bytes: Number(bytes) }),
  } as MasterResponse
}
