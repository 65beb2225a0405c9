/**
 * Converts an execution client's `eth_config` response (EIP-7910) into a genesis `config` in geth's format.
 * The response does not name forks, so each is identified by its precompiles and system contracts.
 */
import { jsonNumber, type JsonObject, jsonObject } from '#chain/codec/json-fields.ts'
import { Fault } from '#lib/fault.ts'
import { PRECOMPILES, SYSTEM_CONTRACTS } from '#chain/ethereum/reported-names.ts'
import { blobParameters } from '#chain/ethereum/blob-schedule.ts'
import { forksIn } from './fork-schedule.ts'
import { UNNAMED_FORK_KEYS, withForks } from './later-forks.ts'
import { type ChainConfig, isActive, type Rules, type ScheduledFork } from './rules.ts'

/** The precompile or system contract that identifies each fork, newest first. */
const FORK_MARKERS = [
  ['amsterdam', 'BUILDER_DEPOSIT_CONTRACT_ADDRESS'],
  ['osaka', 'P256VERIFY'],
  ['prague', 'HISTORY_STORAGE_ADDRESS'],
  ['cancun', 'KZG_POINT_EVALUATION'],
] as const
export type ReportedFork = (typeof FORK_MARKERS)[number][0]

const FROM_GENESIS: JsonObject = {
  homesteadBlock: 0, eip150Block: 0, eip155Block: 0, eip158Block: 0, byzantiumBlock: 0, constantinopleBlock: 0, petersburgBlock: 0,
  istanbulBlock: 0, berlinBlock: 0, londonBlock: 0, terminalTotalDifficulty: 0, shanghaiTime: 0,
} // biome-ignore format: one table

/** Builds the config of a chain on which `fork` and all earlier forks are active from genesis. */
export function configAtFork(fork: ReportedFork, chainId: unknown): Record<string, unknown> {
  const older = FORK_MARKERS.slice(FORK_MARKERS.findIndex(([name]) => name === fork))
  return { ...FROM_GENESIS, chainId, ...Object.fromEntries(older.map(([name]) => [`${name}Time`, 0])) }
}

/**
 * Builds a config from the `current` entry of an `eth_config` response. Its rules apply from genesis, because
 * the response has no earlier ones.
 *
 * @throws Fault chain/malformed, chain/unsupported-rules
 */
export function reportedConfig(report: unknown): JsonObject {
  const now = jsonObject(jsonObject(report, 'eth_config')['current'], 'current')
  const fork = forkOf(now)
  return {
    ...configAtFork(fork, now['chainId']),
    depositContractAddress: namesIn(now)[DEPOSITS],
    blobSchedule: { [fork]: now['blobSchedule'] },
    reportedSince: now['activationTime'],
  }
}

/**
 * Lists the forks in an `eth_config` response that `config` lacks, up to the first one that this release does
 * not support.
 *
 * @param entries any of the response's `current`, `next` and `last`
 * @param since the timestamp, in seconds, up to which `config` is known to be correct
 * @throws Fault chain/malformed, chain/unsupported-rules
 */
export function reportedForks(
  entries: readonly unknown[],
  config: ChainConfig,
  since: number,
): ScheduledFork[] {
  const forks: ScheduledFork[] = []
  for (const value of entries.filter((one) => one !== undefined && one !== null)) {
    const entry = jsonObject(value, 'a fork of eth_config')
    const at = jsonNumber(entry['activationTime'], 'activationTime')
    if (at <= Math.max(since, Number(config.json['reportedSince'] ?? 0))) continue
    const { json, unknownForks, simulatedRules } = withForks(config, forks)
    if (unknownForks.some((fork) => fork.at <= at)) break
    if (forksIn(json).some((fork) => fork.at === at)) continue
    forks.push(
      changeOf(entry, at, simulatedRules({ number: Number.MAX_SAFE_INTEGER, timestamp: at, merged: true })),
    )
  }
  return forks
}

const DEPOSITS = 'DEPOSIT_CONTRACT_ADDRESS'
const KNOWN_NAMES = [
  DEPOSITS,
  ...PRECOMPILES.map(([, , name]) => name),
  ...SYSTEM_CONTRACTS.map(([, name]) => name),
]

/**
 * Identifies the fork of an entry. It is unknown if it adds an unrecognized name, or if the entry shows no
 * change.
 */
function changeOf(entry: JsonObject, at: number, before: Rules): ScheduledFork {
  if (Object.keys(namesIn(entry)).some((name) => !KNOWN_NAMES.includes(name)))
    return { key: UNNAMED_FORK_KEYS.unknown, at }
  const fork = forkOf(entry)
  const blob = entry['blobSchedule'] ? blobParameters(entry['blobSchedule'], fork) : undefined
  if (!isActive(before, fork)) return { key: `${fork}Time`, at, ...(blob && { blob }) }
  const isSame = (['target', 'max', 'baseFeeUpdateFraction'] as const).every(
    (key) => blob?.[key] === before.blob?.[key],
  )
  return blob === undefined || isSame
    ? { key: UNNAMED_FORK_KEYS.unknown, at }
    : { key: UNNAMED_FORK_KEYS.blobs, at, blob }
}

function namesIn(entry: JsonObject): JsonObject {
  return {
    ...jsonObject(entry['precompiles'] ?? {}, 'precompiles'),
    ...jsonObject(entry['systemContracts'] ?? {}, 'systemContracts'),
  }
}

function forkOf(entry: JsonObject): ReportedFork {
  const names = namesIn(entry)
  const found = FORK_MARKERS.find(([, sign]) => sign in names)
  if (found !== undefined) return found[0]
  throw new Fault(
    'chain/unsupported-rules',
    'execution client reports pre-Cancun rules in eth_config, which are not supported',
  )
}
