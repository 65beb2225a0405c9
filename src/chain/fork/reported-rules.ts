/**
 * The rules of a chain as a client reports them by `eth_config` (EIP-7910), in geth's format of a genesis `config`.
 * A report names no forks, but the precompiles and system contracts of each show which one it is.
 */
import { jsonNumber, type JsonObject, jsonObject } from '#chain/codec/json-fields.ts'
import { Fault } from '#lib/fault.ts'
import { PRECOMPILES, SYSTEM_CONTRACTS } from '#chain/ethereum/reported-names.ts'
import { blobParameters } from '#chain/ethereum/blob-schedule.ts'
import { forksIn } from './fork-schedule.ts'
import { NAMELESS, withForks } from './later-forks.ts'
import { type ChainConfig, isActive, type Rules, type ScheduledFork } from './rules.ts'

/** What each fork adds, newest first. */
const SIGNS = [
  ['amsterdam', 'BUILDER_DEPOSIT_CONTRACT_ADDRESS'],
  ['osaka', 'P256VERIFY'],
  ['prague', 'HISTORY_STORAGE_ADDRESS'],
  ['cancun', 'KZG_POINT_EVALUATION'],
] as const
export type ReportedFork = (typeof SIGNS)[number][0]

const FROM_GENESIS: JsonObject = {
  homesteadBlock: 0, eip150Block: 0, eip155Block: 0, eip158Block: 0, byzantiumBlock: 0, constantinopleBlock: 0, petersburgBlock: 0,
  istanbulBlock: 0, berlinBlock: 0, londonBlock: 0, terminalTotalDifficulty: 0, shanghaiTime: 0,
} // biome-ignore format: one table

/** A chain that has had the rules of one fork since its genesis. */
export function configOf(fork: ReportedFork, chainId: unknown): Record<string, unknown> {
  const older = SIGNS.slice(SIGNS.findIndex(([name]) => name === fork))
  return { ...FROM_GENESIS, chainId, ...Object.fromEntries(older.map(([name]) => [`${name}Time`, 0])) }
}

/**
 * The current rules. They count from the genesis on, because a report does not say what came before them.
 * @throws Fault chain/malformed, chain/unsupported-rules
 */
export function reportedConfig(report: unknown): JsonObject {
  const now = jsonObject(jsonObject(report, 'eth_config')['current'], 'current')
  const fork = forkOf(now)
  return {
    ...configOf(fork, now['chainId']),
    depositContractAddress: namesIn(now)[DEPOSITS],
    blobSchedule: { [fork]: now['blobSchedule'] },
    reportedSince: now['activationTime'],
  }
}

/**
 * The forks of a report that a config lacks, up to the first that this release does not know.
 * @param entries `current`, `next` and `last` of a report, or some of them
 * @param since seconds; the config is right until then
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
    const { json, unknownForks, pretendedRules } = withForks(config, forks)
    if (unknownForks.some((fork) => fork.at <= at)) break
    if (forksIn(json).some((fork) => fork.at === at)) continue
    forks.push(
      changeOf(entry, at, pretendedRules({ number: Number.MAX_SAFE_INTEGER, timestamp: at, merged: true })),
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

/** A fork is unknown where it brings a new name, and also where it changes nothing that a report shows. */
function changeOf(entry: JsonObject, at: number, before: Rules): ScheduledFork {
  if (Object.keys(namesIn(entry)).some((name) => !KNOWN_NAMES.includes(name)))
    return { key: NAMELESS.unknown, at }
  const fork = forkOf(entry)
  const blob = entry['blobSchedule'] ? blobParameters(entry['blobSchedule'], fork) : undefined
  if (!isActive(before, fork)) return { key: `${fork}Time`, at, ...(blob && { blob }) }
  const isSame = (['target', 'max', 'baseFeeUpdateFraction'] as const).every(
    (key) => blob?.[key] === before.blob?.[key],
  )
  return blob === undefined || isSame ? { key: NAMELESS.unknown, at } : { key: NAMELESS.blobs, at, blob }
}

function namesIn(entry: JsonObject): JsonObject {
  return {
    ...jsonObject(entry['precompiles'] ?? {}, 'precompiles'),
    ...jsonObject(entry['systemContracts'] ?? {}, 'systemContracts'),
  }
}

function forkOf(entry: JsonObject): ReportedFork {
  const names = namesIn(entry)
  const found = SIGNS.find(([, sign]) => sign in names)
  if (found !== undefined) return found[0]
  throw new Fault(
    'chain/unsupported-rules',
    'the client reports rules from before the Cancun fork (eth_config)',
  )
}
