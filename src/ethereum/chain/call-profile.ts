/**
 * The messages that masters and replicas exchange about portable calls (docs/internals/portable-calls.md),
 * all in JSON.
 *
 * A master probes its node with test programs at each block, and derives a *profile* of how the node executes
 * calls. A *fact* records that the node and Drover's EVM agree on one further detail, such as a call to a
 * system account. A *sample* is a served call that the master repeats at the node; if the results differ at
 * every node, such calls are *refuted*, and forwarded from then on.
 *
 * A replica asks a master for a *check*, which is a sample or a program that confirms facts. It also asks for
 * *reports*, which list the master's new profiles, facts and refuted keys.
 *
 * Release 0.3.0 has the same methods with other contents. Members of that release and of later ones ignore
 * each other's profiles, and forward their calls instead.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { ScheduledFork } from '#ethereum/chain/fork/rules.ts'
import type { Hex } from '#base/lib/bytes.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'

/**
 * The version of these messages. It is part of each report, each request for one, and each profile's
 * `fingerprint`. Release 0.3.0 sends no version.
 */
export const PORTABLE_VERSION = 2

/**
 * The methods of a replica's requests to a master. They are not valid JSON-RPC method names, so no caller can
 * have them forwarded.
 */
export const PORTABLE_METHODS = { report: 'portable.report', check: 'portable.check' } as const

/** What a node's responses to the probe have shown about calls at one block. */
export interface CallProfile {
  readonly block: BlockRef
  /**
   * A hash of the node's behaviour: its version and active forks, `fork`, `surcharges`, `unconfirmed`, the
   * results of its precompiles, and `gasCap` unless that varies by block. A fact is valid for only one
   * fingerprint.
   */
  readonly fingerprint: string
  /** The Ethereum fork that fits best. */
  readonly fork: 'osaka' | 'amsterdam' | 'prague' | 'cancun'
  /**
   * The gas that the node charges beyond that fork's prices for each of: a cold account, a cold storage read,
   * a cold storage write, setting a new slot, and changing a slot.
   */
  readonly surcharges: readonly number[]
  /**
   * The features in which the node differs from Drover's EVM: opcodes and precompiles, such as `CLZ` and
   * `0x5`; `value` for transfers of value, `halts` for subcalls that halt, and `delegation` for EIP-7702; and
   * `defaultGas` or `givenGas` for the gas at the start of a call without or with a gas limit.
   */
  readonly unconfirmed: readonly string[]
  /** The values of the opcodes that read the environment. `BLOCKHASH` is that of the previous block. */
  readonly environment: Readonly<Record<(typeof ENVIRONMENT)[number], Hex>>
  readonly gasCap: Hex
  /** True if the node estimates gas as geth and reth do. */
  readonly hasEstimates: boolean
  /** True if the node requires the same minimum gas for a call with large input as `fork` does (EIP-7623). */
  readonly hasGasFloor: boolean
  /**
   * True if a sender needs no more than the value and the gas fee. A master of release 0.4.0 does not test
   * that, and leaves it out.
   */
  readonly hasOnlyGasFee?: boolean
  /**
   * The forks that the node schedules after this block. A later block that has no profile yet may use this
   * one, but not if one of these forks lies in between.
   */
  readonly laterForks: readonly ScheduledFork[]
}

/**
 * The fraction by which two estimates may differ. geth and reth both end their search within 1.5 % of the
 * lowest sufficient limit.
 */
export const ESTIMATE_TOLERANCE = 0.016

/** Returns true if a node's result is as close to a portable estimate as those of two nodes are. */
export function isCloseEstimate(theirs: unknown, ours: unknown): boolean {
  return Math.abs(Number(theirs) / Number(ours) - 1) <= ESTIMATE_TOLERANCE
}

/** The opcodes that read a call's environment. */
export const ENVIRONMENT = ['NUMBER', 'TIMESTAMP', 'COINBASE', 'PREVRANDAO', 'GASLIMIT', 'CHAINID', 'BASEFEE', 'BLOBBASEFEE', 'ORIGIN', 'BLOCKHASH'] as const // biome-ignore format: one table

/** An `eth_call` that both the node and Drover's EVM run. The addresses of its overrides are in lower case. */
export interface Program {
  readonly call: ProgramCall
  readonly overrides?: Readonly<Record<Hex, ProgramAccount>> | undefined
}

/**
 * The call object of a program. Drover's EVM reads only the fields named here, and runs the call without
 * fees.
 */
export interface ProgramCall {
  readonly from?: Hex | undefined
  readonly to?: Hex | undefined
  readonly data?: Hex | undefined
  readonly gas?: Hex | undefined
  readonly value?: Hex | undefined
  readonly accessList?: readonly { readonly address: Hex; readonly storageKeys: readonly Hex[] }[] | undefined
  readonly [field: string]: unknown
}

export interface ProgramAccount {
  readonly code?: Hex | undefined
  readonly balance?: Hex | undefined
  readonly nonce?: Hex | undefined
  readonly state?: Readonly<Record<Hex, Hex>> | undefined
  readonly stateDiff?: Readonly<Record<Hex, Hex>> | undefined
}

/** A program with its outcome on Drover's EVM. */
export interface Comparison extends Program {
  readonly output: Hex
  readonly isRevert: boolean
  /** The gas that the program used on Drover's EVM. */
  readonly gas: number
}

/**
 * A call that a replica has already served, to be repeated at the node. If the results differ, the master
 * blames `sender`, `recipient` or one of the callees in `parts`.
 */
export interface Sample extends Comparison {
  readonly kind: 'sample'
  readonly sender: string | undefined
  readonly recipient: string
  /**
   * A program that calls the callees one by one, the innermost first, to find the one at fault. Its overrides
   * add to the sample's. The master sends it to the node only if the sample's results differ.
   */
  readonly parts: (Comparison & { readonly callees: readonly string[] }) | undefined
  /**
   * Set for an estimate: the call as the caller has sent it, and the replica's result, which is undefined for a
   * revert. The other fields then describe the run that has decided the estimate.
   */
  readonly estimate?: { readonly call: object; readonly gas: Hex | undefined }
}

/** What a sample's difference is blamed on. `estimate` means that the same request agrees as a call. */
export type Culprit =
  { readonly kind: 'sender' | 'recipient' | 'estimate' } | { readonly kind: 'callee'; readonly index: number }

/**
 * A master's response to a sample. Its node `abstains` if it cannot serve that call, and the outcome is `unclear`
 * if it may on another try. `unhealthy` means that the node is down or far behind. `isError` is true if the node
 * has returned an error other than a revert.
 */
export type SampleOutcome =
  | { readonly kind: 'same' | 'abstains' | 'unclear' | 'unhealthy' }
  | { readonly kind: 'different'; readonly culprit: Culprit; readonly isError: boolean }

/** A program that confirms `facts` if it has the same outcome on the node as on Drover's EVM. */
export interface Confirmation extends Comparison {
  readonly kind: 'confirmation'
  readonly facts: readonly string[]
  /**
   * True if the program is the driver, a small contract that makes the calls under test. Its output has a row
   * for each call, with the outcome and the gas. There is either one row for each fact, or one row for all
   * facts.
   */
  readonly isDriver: boolean
  /**
   * The key that identifies the program's sender, if a caller has chosen that sender. If the node refuses
   * calls from it, the facts are neither confirmed nor recorded as failed.
   */
  readonly sender?: string | undefined
  /**
   * Set if the program has a caller's input. A failure that the caller could have caused is recorded under
   * this key instead of the facts' keys, so that one caller cannot prevent the facts from being confirmed for
   * others. That is any error of the node, and with `hasOtherCause` any difference.
   */
  readonly failureKey?: string | undefined
  /** True if the outcomes could also differ for a reason that the caller controls, such as its state overrides. */
  readonly hasOtherCause?: boolean | undefined
}

export type CallCheck = Sample | Confirmation

/** The outcome of a confirmation. A failed confirmation is kept too, so that it is not repeated. */
export interface Fact {
  readonly key: string
  readonly isConfirmed: boolean
  /** The time until the fact expires. */
  readonly ttlMs: number
}

/**
 * The lifetime of a fact. It bounds how long a change in the node's behaviour goes unnoticed if the
 * fingerprint stays the same.
 */
export const FACT_MS = 3_600_000
/** A fact that is used within this time before it expires is confirmed again. */
export const RENEWAL_MS = 600_000

/**
 * A replica's request for a report. `after` is the cursor of the last report that it received. If `block` is
 * set, the master first probes that block, if it can.
 */
export interface ReportRequest {
  readonly version?: number
  readonly after?: ReportCursor | undefined
  readonly block?: BlockRef | undefined
  /**
   * Profiles that the replica returns to a master that has lost them in a restart. The master could not probe
   * those blocks again once its node has pruned them.
   */
  readonly restored?: readonly CallProfile[] | undefined
}

/** A position in a master's sequence of reports. `epoch` changes with each start of the master. */
export interface ReportCursor {
  readonly epoch: string
  readonly sequence: number
}

/** A master's response to a {@link ReportRequest}: what it has learned since the request's cursor. */
export interface PortableReport {
  readonly version?: number
  readonly cursor: ReportCursor
  /** True if portable calls are turned off. */
  readonly isOff: boolean
  /** The fingerprint at the node's head. */
  readonly fingerprint?: string | undefined
  /**
   * The profiles made since the cursor, and the profile of the requested block. If that block has none, the
   * profiles of earlier blocks that it may use instead are included.
   */
  readonly profiles: readonly CallProfile[]
  /** True if the requested block will get no profile, because the node refuses its probe or has another fingerprint there. */
  readonly isUnprobeable?: boolean | undefined
  /** The facts recorded since the cursor. They are valid for `fingerprint`. */
  readonly facts?: readonly Fact[]
  /**
   * The keys of everything that samples have refuted. Present only if the list has changed since the cursor.
   */
  readonly refuted?: readonly string[] | undefined
}

/**
 * A replica's request to run a check at the node. The response to a confirmation lists its facts as far as they
 * are known, and is empty if the check could not be made. That to a sample is a {@link SampleOutcome}.
 */
export interface CheckRequest extends Pick<CallProfile, 'block' | 'fingerprint'> {
  readonly check: CallCheck
  /** The caller whose call needs the facts. */
  readonly caller?: CallerKey
  /** Set for a sample that examines a difference, which has a budget of its own. */
  readonly isRecheck?: boolean
}
