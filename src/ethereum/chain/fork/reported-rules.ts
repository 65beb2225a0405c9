/**
 * The rules that a node reports in `eth_config` (EIP-7910). The response does not name forks, so
 * each is identified by its precompiles and system contracts.
 */
import {
  jsonBigint,
  jsonFixed,
  jsonNumber,
  type JsonObject,
  jsonObject,
} from '#ethereum/chain/codec/json-fields.ts'
import { type Hex, toHex } from '#base/lib/bytes.ts'
import { PRECOMPILES, SYSTEM_CONTRACTS } from '#ethereum/chain/ethereum/reported-names.ts'
import { blobParameters } from '#ethereum/chain/ethereum/blob-schedule.ts'
import {
  type BlobParameters,
  type ChainConfig,
  type Fork,
  isActive,
  type Rules,
  TIME_FORKS,
} from './rules.ts'

/** The forks that `eth_config` can describe. */
export type ReportedFork = (typeof TIME_FORKS)[number]

export interface Report {
  readonly current: ReportEntry
  /** The next fork and, if it is a different one, the last. There may be others in between. */
  readonly upcoming: readonly ReportEntry[]
}

export interface ReportEntry {
  /** The activation time in seconds. A fork that is active at genesis may have any time up to the genesis'. */
  readonly at: number
  readonly chainId: bigint
  readonly forkId: string | undefined
  /** The supported fork that has exactly the reported precompiles and system contracts, if there is one. */
  readonly fork: ReportedFork | undefined
  /** The newest supported fork that adds one of the reported addresses. Dev nodes do not list them all. */
  readonly closestFork: ReportedFork
  /** The addresses of the precompiles. */
  readonly precompiles: readonly Hex[]
  readonly blob: BlobParameters | undefined
  readonly depositContract: string | undefined
}

const DEPOSITS = 'DEPOSIT_CONTRACT_ADDRESS'

/**
 * Parses the result of `eth_config`.
 *
 * @throws Fault chain/malformed, also for a node that has no current fork because it is before Shanghai
 */
export function parseReport(value: unknown): Report {
  const json = jsonObject(value, 'eth_config')
  const next = json['next'] ? parseEntry(json['next'], 'next') : undefined
  const last = json['last'] ? parseEntry(json['last'], 'last') : undefined

  const upcoming: ReportEntry[] = []
  if (next !== undefined) {
    upcoming.push(next)
    if (last !== undefined && last.at > next.at) upcoming.push(last)
  }

  return { current: parseEntry(json['current'], 'current'), upcoming }
}

function parseEntry(value: unknown, what: string): ReportEntry {
  const json = jsonObject(value, what)
  const address = (field: unknown): Hex => toHex(jsonFixed(field, 20, `an address in ${what}`))
  const { [DEPOSITS]: deposits, ...contracts } = jsonObject(json['systemContracts'] ?? {}, 'systemContracts')

  // Identify the fork by addresses and not by names, because nodes have spelled the names differently.
  const precompiles = jsonObject(json['precompiles'], 'precompiles')
  const reported = new Set<string>([...Object.values(precompiles), ...Object.values(contracts)].map(address))
  const countReported = (fork: Fork): number => addressesAt(fork).filter((one) => reported.has(one)).length
  const countMax = Math.max(...TIME_FORKS.map(countReported))
  const closestFork = TIME_FORKS.find((fork) => countReported(fork) === countMax) as ReportedFork
  const isExact = reported.size === countMax && addressesAt(closestFork).length === countMax

  // Ignore blob parameters for Shanghai, for which reth reports those of Cancun.
  const hasBlobs = closestFork !== 'shanghai' && json['blobSchedule']
  return {
    at: jsonNumber(json['activationTime'], 'activationTime'),
    chainId: jsonBigint(json['chainId'], 'chainId'),
    forkId: json['forkId'] ? toHex(jsonFixed(json['forkId'], 4, 'forkId')) : undefined,
    fork: isExact ? closestFork : undefined,
    closestFork,
    precompiles: Object.values(precompiles).map(address),
    blob: hasBlobs ? blobParameters(json['blobSchedule'], what) : undefined,
    depositContract: deposits ? address(deposits) : undefined,
  }
}

/** Returns whether `eth_config` shows `rules` as `fork`. A fork that adds no address looks like the one before it. */
export function isReportedAs(rules: Pick<Rules, 'fork'>, fork: ReportedFork): boolean {
  return isActive(rules, fork) && addressesAt(rules.fork).length === addressesAt(fork).length
}

function addressesAt(fork: Fork): string[] {
  const { [DEPOSITS]: _, ...contracts } = systemContractsOf({ fork })
  return [...Object.values(precompilesOf({ fork })), ...Object.values(contracts)]
}

/** Returns the addresses of the precompiles under `rules`, by their names in `eth_config`. */
export function precompilesOf(rules: Pick<Rules, 'fork'>): Record<string, string> {
  const active = PRECOMPILES.filter(([since]) => isActive(rules, since))
  return Object.fromEntries(
    active.map(([, number, name]) => [name, `0x${number.toString(16).padStart(40, '0')}`]),
  )
}

/** Returns the addresses of the system contracts under `rules`, by their names in `eth_config`. */
export function systemContractsOf(rules: Pick<Rules, 'fork' | 'depositContract'>): Record<string, string> {
  const active = SYSTEM_CONTRACTS.filter(([since]) => isActive(rules, since))
  return {
    ...Object.fromEntries(active.map(([, name, address]) => [name, address])),
    ...(isActive(rules, 'prague') && { [DEPOSITS]: toHex(rules.depositContract ?? new Uint8Array(20)) }),
  }
}

const FROM_GENESIS: JsonObject = {
  homesteadBlock: 0, eip150Block: 0, eip155Block: 0, eip158Block: 0, byzantiumBlock: 0, constantinopleBlock: 0, petersburgBlock: 0,
  istanbulBlock: 0, berlinBlock: 0, londonBlock: 0, terminalTotalDifficulty: 0,
} // biome-ignore format: one table

/** Lists `fork` and the timestamp forks before it. */
export function forksUpTo(fork: ReportedFork): readonly ReportedFork[] {
  return TIME_FORKS.slice(0, TIME_FORKS.indexOf(fork) + 1)
}

/** Builds the config of a chain on which `fork` and all earlier forks are active from genesis. */
export function configAtFork(fork: ReportedFork, chainId: unknown): Record<string, unknown> {
  return {
    ...FROM_GENESIS,
    chainId,
    ...Object.fromEntries(forksUpTo(fork).map((name) => [`${name}Time`, 0])),
  }
}

/**
 * Builds a config in geth's format from the current entry of `eth_config`. It applies that entry's rules from
 * genesis, because the response has no earlier ones. The key `reportedSince` records the entry's activation
 * time, before which the config may be wrong.
 */
export function reportedConfig({ closestFork, chainId, depositContract, blob, at }: ReportEntry): JsonObject {
  return {
    ...configAtFork(closestFork, `0x${chainId.toString(16)}`),
    depositContractAddress: depositContract,
    ...(blob && { blobSchedule: { [closestFork]: blob } }),
    reportedSince: at,
  }
}

/**
 * Returns the timestamp from which a config that was built from `eth_config` is right, or undefined for a
 * config that has the chain's whole history.
 */
export function reportedSince({ json }: Pick<ChainConfig, 'json'>): number | undefined {
  return json['reportedSince'] === undefined ? undefined : Number(json['reportedSince'])
}
