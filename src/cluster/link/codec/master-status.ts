/**
 * Codec for the link messages that only a master sends: its status and its node's pending
 * transactions. The status contains the head that the master derives from the feed, and the state of its node.
 */
import { fromHex, type Hex } from '#base/lib/bytes.ts'
import type { ConditionCode } from '#base/telemetry/condition-table.ts'
import type { ErrorKind } from '#ethereum/rpc/dialect/error-table.ts'
import { type LinkReader, type LinkWriter, malformed, type Mutable } from './bytes.ts'
import { type LinkHead, readHead, readPassedHeads, writeHead, writePassedHeads } from './head.ts'
import type { ClientChain } from '#ethereum/chain/block/client-chain.ts'
import { readClientChain, writeClientChain } from './client-chain.ts'
import { TRACE_FORMATS, type TraceFormat } from '#ethereum/chain/trace-format.ts'

/**
 * The method that requests the current head of a master's node. The head is returned as the block of the
 * response.
 */
export const CLIENT_HEAD = 'drover_clientHead'

export interface MasterStatus {
  readonly kind: 'masterStatus'
  readonly phase: 'ready' | 'draining'
  /** One past the last feed position that the master has read. */
  readonly applied: number
  /**
   * The head on the feed. It is undefined from startup until the next head is decided, because the head's
   * position is not persisted.
   */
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
  /**
   * For operators, a sentence about two masters that have published different state changes for one block. It
   * names both masters, their proof levels, and the first key that differs.
   */
  readonly mismatch?: string | undefined
  readonly stopped?: StopReport | undefined
  readonly rules?: UntrustedRules | undefined
  /** The master's part in portable calls. It is present together with `rules`. */
  readonly portable?: PortableSummary | undefined
  /** The format of the feed's `trace_*` results, for a gateway that has not received a replica's status. */
  readonly traceFormat?: TraceFormat | undefined
}

/** Describes, for operators, a block that a master can neither execute nor prove in another way. */
export interface StopReport {
  readonly block: number
  /** For each source of state that the master has tried, why it failed and what the operator can do. */
  readonly text: string
  /** Set if the block is invalid under trusted rules. Gateways learn of it as `ClientChain.isDisproved`. */
  readonly isDisproved?: true
}

/**
 * Describes, for operators, why a master has no trusted rules for its node's head: no rule set that is known
 * to execute that block correctly.
 */
export interface UntrustedRules {
  readonly reason: string
  /** The number of blocks in a row that the nearest rules have matched, if the operator can trust them. */
  readonly matched?: number | undefined
  /**
   * What the operator should do. It is empty if the chain is meant to run without rules, so that nothing is
   * wrong.
   */
  readonly remedy: string
}

/**
 * The states of portable calls. A master repeats some served calls at its node, as samples. `suspended` means
 * that several samples have differed from the node's results. Nodes then serve all calls until the call
 * profile changes, for example at a fork or an upgrade of the node (docs/internals/portable-calls.md).
 */
const PORTABLE_STATES = ['on', 'off', 'suspended'] as const

/** Describes, for operators, a master's part in portable calls. */
export interface PortableSummary {
  readonly state: (typeof PORTABLE_STATES)[number]
  /** How many served calls have been repeated at the node for comparison since the master started. */
  readonly samples: number
  /** Why the last probe has failed. */
  readonly problem?: string | undefined
  /** The last sample that has differed, with both results. */
  readonly difference?: string | undefined
}

/** The state of a master's node. */
export interface ClientStatus {
  readonly state: ClientState
  /** The node's head number, as last seen by the master. */
  readonly number: number
  /** Number of blocks by which the node lags the highest head decided on the feed. */
  readonly behind: number
  readonly profile?: ClientSummary | undefined
  /**
   * The node's recent blocks, with which gateways can follow it. It is undefined if they must not, because
   * the node has left the feed's finalized chain, or is a dev node, which may do so.
   */
  readonly chain?: ClientChain | undefined
}

/** The kinds of data that `eth_capabilities` reports on. */
export const RESOURCES = ['state', 'tx', 'logs', 'receipts', 'blocks', 'stateproofs'] as const
export type Resource = (typeof RESOURCES)[number]

/** Whether a node still serves a block that has left its chain. It is unknown until the first reorg. */
export const SIDE_CHAINS = ['unknown', 'kept', 'dropped'] as const
export type SideChains = (typeof SIDE_CHAINS)[number]

/** The part of a node's profile that gateways and operators receive. */
export interface ClientSummary {
  /** `web3_clientVersion`, or an empty string. */
  readonly version: string
  /** The source of the state on which the master executes blocks, such as `witness`, or `none`. */
  readonly source: string
  readonly sideChains: SideChains
  /** Set if the node is neither geth nor a fork of it, so that some of its results are known to differ. */
  readonly isOtherClient?: boolean
  /** The oldest block for which the node has each resource. A resource that it does not serve is absent. */
  readonly oldest: Readonly<Partial<Record<Resource, number>>>
  /**
   * The oldest block whose receipts and logs the node stores. The entries in `oldest` can be later, because
   * they also depend on the node's indexes.
   */
  readonly oldestReceipts?: number | undefined
}

/**
 * States of a node. In `maintenance` it is under a maintenance lease, so it may stall. A `silent` node is
 * connected but unresponsive.
 */
export const CLIENT_STATES = ['connected', 'maintenance', 'silent', 'unreachable'] as const
export type ClientState = (typeof CLIENT_STATES)[number]
const PHASES = ['ready', 'draining'] as const

export function writeMasterStatus(out: LinkWriter, status: MasterStatus): Uint8Array {
  const { head, client, mismatch, stopped, rules, portable, traceFormat } = status
  out.u8(PHASES.indexOf(status.phase)).u64(status.applied).u32(status.inFlight)
  writeClientStatus(out, client)

  out.flag(head !== undefined)
  if (head !== undefined) writeHead(out, head)
  writePassedHeads(out, status.passed)
  out.text(status.leader ?? '').codes(status.conditions)

  // Each of the remaining fields follows a flag that shows whether it is present.
  out.flag(mismatch !== undefined)
  if (mismatch !== undefined) out.text(mismatch)
  out.flag(stopped !== undefined)
  if (stopped !== undefined) out.u64(stopped.block).text(stopped.text)
  out.flag(rules !== undefined)
  if (rules !== undefined) out.text(rules.reason).text(rules.remedy).optionalU64(rules.matched)
  out.flag(portable !== undefined)
  if (portable !== undefined) writePortableSummary(out, portable)
  out.flag(traceFormat !== undefined)
  if (traceFormat !== undefined) out.u8(TRACE_FORMATS.indexOf(traceFormat))
  return out.done()
}

export function readMasterStatus(reader: LinkReader): MasterStatus {
  const status: Mutable<MasterStatus> = {
    kind: 'masterStatus',
    phase: reader.oneOf(PHASES),
    applied: reader.u64(),
    inFlight: reader.u32(),
    client: readClientStatus(reader),
    head: reader.flag() ? readHead(reader) : undefined,
    passed: readPassedHeads(reader),
    leader: reader.text() || undefined,
    conditions: reader.codes(),
  }

  if (reader.flag()) status.mismatch = reader.text()
  if (reader.flag()) status.stopped = { block: reader.u64(), text: reader.text() }
  if (reader.flag()) status.rules = readUntrustedRules(reader)
  if (reader.flag()) status.portable = readPortableSummary(reader)
  if (reader.flag()) status.traceFormat = reader.oneOf(TRACE_FORMATS)
  return status
}

function writeClientStatus(out: LinkWriter, client: ClientStatus): void {
  out.u8(CLIENT_STATES.indexOf(client.state)).u64(client.number).u64(client.behind)
  out.flag(client.profile !== undefined)
  if (client.profile !== undefined) writeClientSummary(out, client.profile)
  out.flag(client.chain !== undefined)
  if (client.chain !== undefined) writeClientChain(out, client.chain)
}

function readClientStatus(reader: LinkReader): ClientStatus {
  const client: Mutable<ClientStatus> = {
    state: reader.oneOf(CLIENT_STATES),
    number: reader.u64(),
    behind: reader.u64(),
  }

  if (reader.flag()) client.profile = readClientSummary(reader)
  if (reader.flag()) client.chain = readClientChain(reader)
  return client
}

function readUntrustedRules(reader: LinkReader): UntrustedRules {
  return { reason: reader.text(), remedy: reader.text(), ...(reader.flag() && { matched: reader.u64() }) }
}

function writePortableSummary(out: LinkWriter, summary: PortableSummary): void {
  const { state, samples, problem = '', difference = '' } = summary
  out.u8(PORTABLE_STATES.indexOf(state)).u64(samples).text(problem).text(difference)
}

function readPortableSummary(reader: LinkReader): PortableSummary {
  const state = reader.oneOf(PORTABLE_STATES)
  const samples = reader.u64()
  return { state, samples, problem: reader.text() || undefined, difference: reader.text() || undefined }
}

function writeClientSummary(out: LinkWriter, summary: ClientSummary): void {
  const { version, source, sideChains, oldest } = summary
  out.text(version).text(source).u8(SIDE_CHAINS.indexOf(sideChains))
  out.flag(summary.isOtherClient === true)
  for (const resource of RESOURCES) out.optionalU64(oldest[resource])
  out.optionalU64(summary.oldestReceipts)
}

function readClientSummary(reader: LinkReader): ClientSummary {
  const version = reader.text()
  const source = reader.text()
  const sideChains = reader.oneOf(SIDE_CHAINS)
  const isOtherClient = reader.flag()
  const oldest: Partial<Record<Resource, number>> = {}
  for (const resource of RESOURCES) if (reader.flag()) oldest[resource] = reader.u64()

  const summary: Mutable<ClientSummary> = isOtherClient
    ? { version, source, sideChains, isOtherClient, oldest }
    : { version, source, sideChains, oldest }
  if (reader.flag()) summary.oldestReceipts = reader.u64()
  return summary
}

/** Maximum number of pending transactions per message. */
export const PENDING_BATCH_MAX = 1_024
/** The encoded size of a pending transaction without its JSON text: its hash and its age. */
const ENTRY_BYTES = 32 + 4
/** Added to the count of pending transactions if their JSON texts follow. */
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

/**
 * Consecutive transactions of a master's stream: the sequence of all pending transactions that its node has
 * announced. Every gateway receives them in the same order.
 */
export interface PendingBatch {
  /** The random id of the stream, which is new after each start of the master. */
  readonly stream: number
  /** The offset of the first transaction in that stream, or of the next one if there is none. */
  readonly offset: number
  readonly transactions: readonly PendingTransaction[]
}

/**
 * Writes the hashes and ages of a batch. If any transaction has its JSON, a text for each one follows, which
 * is empty for those without.
 */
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
  const hasTexts = field >= HAS_TEXTS
  const count = hasTexts ? field - HAS_TEXTS : field
  if (count > PENDING_BATCH_MAX || count * ENTRY_BYTES > reader.remaining())
    throw malformed(`invalid number of pending transactions (${count})`)

  const entries = Array.from({ length: count }, () => ({ hash: reader.hash(), ageMs: reader.u32() }))
  if (!hasTexts) return entries

  const texts = entries.map(() => reader.text())
  if (texts.every((json) => json === '')) throw malformed('pending transactions have only empty objects')
  return entries.map((entry, i) => (texts[i] ? { ...entry, json: texts[i] } : entry))
}

/**
 * The `history` field of a master's response to a read of old blocks.
 *
 * - `fetched`: the blocks are finalized, so the master has passed on the node's response without checking the
 *   node's head.
 * - `cached`: the blocks are finalized, and the master has responded from its cache.
 * - `incomplete`: the node may have pruned the data, which its result does not show.
 */
export type HistoryMark = 'fetched' | 'cached' | 'incomplete'

/** A master's response to one call. `json` is the text of the result or of the error object. */
export interface MasterResponse {
  readonly kind: 'result' | 'error'
  readonly json: string
  readonly errorKind?: ErrorKind | undefined
  readonly history?: HistoryMark | undefined
  /** Set on the rejection of a transaction that an earlier request has delivered to the node. */
  readonly isDuplicate?: true | undefined
  /** The length of a result that is streamed. */
  readonly bytes?: number | undefined
  /** The number of logs in a result that is streamed. It is sent only on request, so that every gateway can read it. */
  readonly logs?: number | undefined
}

/** Matches the text of a master's response up to the value of `result` or `error`. */
const RESPONSE_PREFIX =
  /^\{"jsonrpc":"2\.0","id":1,(?:"history":"(\w+)",)?(?:"errorKind":"(\w+)",)?("isDuplicate":true,)?(?:"bytes":(\d+),)?(?:"logs":(\d+),)?"(result|error)":/

/**
 * Writes a master's JSON-RPC response. Its fields have a fixed order, so that a gateway need not parse the
 * JSON.
 */
export function writeMasterResponse({
  kind,
  json,
  history,
  errorKind,
  isDuplicate,
  bytes,
  logs,
}: MasterResponse): string {
  const envelope = JSON.stringify({ jsonrpc: '2.0', id: 1, history, errorKind, isDuplicate, bytes, logs })
  return `${envelope.slice(0, -1)},"${kind}":${json}}`
}

/** Reads what `writeMasterResponse` has written. Returns undefined for any other text. */
export function readMasterResponse(text: string): MasterResponse | undefined {
  const [prefix, history, errorKind, duplicate, bytes, logs, kind] = RESPONSE_PREFIX.exec(text) ?? []
  if (prefix === undefined) return undefined

  const response = {
    kind,
    json: text.slice(prefix.length, -1),
    history,
    errorKind,
  } as Mutable<MasterResponse>
  if (duplicate) response.isDuplicate = true
  if (bytes) response.bytes = Number(bytes)
  if (logs) response.logs = Number(logs)
  return response
}
