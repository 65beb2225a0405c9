/**
 * Checks a config of an Ethereum chain against the node's `eth_config` (EIP-7910), and completes it.
 *
 * That response, the *report*, has an *entry* for the current fork, and for the next and the last upcoming
 * one. An entry gives a fork's time, fork id, precompiles, system contracts and blob parameters, but no name.
 * A fork is *unknown* if this release has no rules for it, and *unnamed* if it also has only a placeholder
 * key in the config, because it was learned from a report.
 *
 * The config may lack the current fork, which is then added. After that its fork id must equal the reported
 * one, which shows that no earlier fork is missing or at another time. For upcoming forks, the node's report
 * takes precedence: forks that it does not report are removed, and forks that only it reports are added.
 *
 * Invariant: from the current fork on, the result has the node's rules, or an unknown fork, or an
 * `uncertainFrom` that marks where the rules cannot be determined.
 */
import { BLOB_FORKS } from '#ethereum/chain/ethereum/blob-schedule.ts'
import { ethereumFamily } from '#ethereum/chain/ethereum/schedule.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { fromHex, toHex } from '#base/lib/bytes.ts'
import { forkId, forkIdAfter } from './fork-id.ts'
import { forksIn } from './fork-keys.ts'
import { parseChainConfig } from './fork-schedule.ts'
import { forksAfter, isSameBlob, isUnnamed, NEVER, UNNAMED_FORK_KEYS, withForks } from './later-forks.ts'
import { forksUpTo, isReportedAs, type Report, type ReportEntry, reportedSince } from './reported-rules.ts'
import { type ChainConfig, isActive, isTimeFork, type Rules, type ScheduledFork } from './rules.ts'

export type Agreement =
  | {
      readonly config: ChainConfig
      /** From this timestamp on, the node schedules forks that `eth_config` does not describe yet. */
      readonly uncertainFrom?: number | undefined
    }
  /** Why the config cannot be the node's, as a clause about the config. */
  | { readonly difference: string }

interface ReportContext {
  readonly genesis: Pick<Header, 'hash' | 'timestamp'>
  /** `trusted` skips the fork id of the current fork, for a config that is known to lack earlier forks. */
  readonly history: 'checked' | 'trusted'
}

/**
 * Returns `candidate` as completed from `report`, or the reason why the two disagree.
 *
 * @throws Fault chain/malformed, chain/unsupported-rules
 */
export function agreeWithReport(candidate: ChainConfig, report: Report, chain: ReportContext): Agreement {
  const { current } = report
  if (candidate.chainId !== current.chainId)
    return { difference: `its chain ID is ${candidate.chainId}, but eth_config has ${current.chainId}` }

  // Find the config's unknown forks that are active, and among them those that began with the current fork.
  const genesisTime = chain.genesis.timestamp
  const currentForkTime = Math.max(current.at, genesisTime)
  const activeUnknown = candidate.unknownForks.filter(
    (fork) => isTimeFork(fork) && fork.at <= currentForkTime,
  )
  const currentUnknown = activeUnknown.filter(({ at }) => Math.max(at, genesisTime) === currentForkTime)

  // Remove the latter, by scheduling them for `NEVER`, and identify them again from the report, because an
  // older release may have added them without a name. If one of them has a name, the config cannot be
  // completed.
  if (currentUnknown.every(isUnnamed)) {
    const cancelled = currentUnknown.map(({ key }) => ({ key, at: NEVER }))
    const agreement = complete(withForks(candidate, cancelled), report, chain)
    const agrees = 'config' in agreement
    if (agrees || activeUnknown.length === 0) return agreement
  }

  // The config has an active unknown fork, which may explain any difference, so report none. Still add the
  // reported forks as unknown ones. Replicas stop trusting their rules at an unknown fork, and if the operator
  // later declares the active one harmless, they must stop again at the next.
  const entries = [current, ...report.upcoming].filter(({ at }) => at > genesisTime)
  return { config: withUnnamedForks(candidate, entries) }
}

/** Adds an unknown fork for each entry at whose time the config has none. */
export function withUnnamedForks(config: ChainConfig, entries: readonly ReportEntry[]): ChainConfig {
  return withForks(
    config,
    entries.map(({ at }) => ({ key: UNNAMED_FORK_KEYS.unknown, at })),
  )
}

/** Rebuilds a config's current and upcoming forks from the report, or returns why the current fork disagrees. */
function complete(
  candidate: ChainConfig,
  { current, upcoming }: Report,
  { genesis, history }: ReportContext,
): Agreement {
  const now = Math.max(current.at, genesis.timestamp)

  // Remove the forks after the current one, to add them again from the report. Keep unknown forks that have a
  // name, because `eth_config` does not show every kind of fork. `NEVER` is a number above that of any block
  // or time, so only forks that activate by time count as later.
  const later = forksAfter(candidate.json, { number: NEVER, timestamp: now }).filter(
    (fork) => isUnnamed(fork) || !candidate.unknownForks.some(({ key }) => key === fork.key),
  )
  const past = parseChainConfig({
    ...candidate.json,
    ...Object.fromEntries(later.map(({ key }) => [key, undefined])),
  })

  // Apply the current fork, and compare the resulting fork id with the reported one. A config describes the
  // chain from genesis or, if it was built from `eth_config`, from `reportedSince`.
  const isFirst = now <= Math.max(genesis.timestamp, reportedSince(candidate) ?? 0)
  const active = withEntry(past, { ...current, at: now }, isFirst ? 'first' : 'later')
  if (typeof active === 'string') return { difference: active }
  const own = forkIdsOf(active, genesis, now)
  if (history === 'checked' && current.forkId !== undefined && !own.includes(current.forkId))
    return { difference: `its fork ID is ${own[0]}, but eth_config has ${current.forkId}` }

  const known = later.filter((fork) => !isUnnamed(fork))
  return withUpcomingForks(active, { ...current, at: now }, upcoming, known)
}

/**
 * Adds the reported upcoming forks to a config that is correct up to the current fork.
 *
 * @param known the named later forks of the original config, which are restored where they fit the report
 */
function withUpcomingForks(
  active: ChainConfig,
  current: ReportEntry,
  upcoming: readonly ReportEntry[],
  known: readonly ScheduledFork[],
): Agreement {
  let config = active
  let previous = current

  for (const entry of upcoming) {
    if (isUnknownAt(config, previous.at)) return { config: withUnnamedForks(config, [entry]) }

    // The report has only the next and the last upcoming fork, so the config's `known` forks must fill in any
    // between them. Try restoring all of those up to this entry, then only those at its time, then none, and
    // take the first choice that fits the fork ids. Nothing can lie before the next fork, so the first choice
    // is not tried for that entry.
    const isNext = entry === upcoming[0]
    const between = known.filter(
      ({ key, at }) => at > previous.at && at <= entry.at && config.json[key] === undefined,
    )
    const choices = [...(isNext ? [] : [between]), between.filter(({ at }) => at === entry.at), []]
    const extended = choices
      .map((forks) => withUpcoming(withForks(config, forks), previous, entry))
      .find((one) => one !== undefined)
    if (extended === undefined) return { config, uncertainFrom: isNext ? entry.at : previous.at + 1 }

    // If a restored fork lies between the two entries, mark the config as uncertain from that fork on. A fork
    // id confirms the time of such a fork, but not what it changes.
    const unconfirmed = timesOf(extended).find(
      (at) => at > previous.at && at < entry.at && !isUnknownAt(extended, at),
    )
    if (unconfirmed !== undefined) return { config: extended, uncertainFrom: unconfirmed }

    config = extended
    previous = entry
  }
  return { config }
}

/** Adds an upcoming fork. Returns undefined if the fork ids show other forks since `previous` than the config's. */
function withUpcoming(
  config: ChainConfig,
  previous: ReportEntry,
  entry: ReportEntry,
): ChainConfig | undefined {
  const extended = isUnknownAt(config, entry.at) ? config : withEntry(config, entry, 'later')
  if (typeof extended === 'string') return undefined
  if (previous.forkId === undefined || entry.forkId === undefined) return extended
  const times = timesOf(extended).filter((at) => at > previous.at && at <= entry.at)
  return forkIdAfter(previous.forkId, times) === entry.forkId ? extended : undefined
}

/**
 * Changes the config so that it has the entry's rules at the entry's activation time, or returns why it
 * cannot.
 *
 * If the config has no fork at that time, the entry is added as an unknown fork in two cases: its precompiles
 * and system contracts match no supported fork, or it shows no change at all, so that it changes something
 * that `eth_config` does not describe.
 *
 * @param position `first` if the entry has been active for as long as the config describes the chain
 */
function withEntry(
  config: ChainConfig,
  entry: ReportEntry,
  position: 'first' | 'later',
): ChainConfig | string {
  const { at, fork, blob } = entry
  const configured = rulesAt(config, at)
  const isScheduled = position === 'first' || timesOf(config).includes(at)

  // The entry's precompiles and system contracts match no supported fork.
  if (fork === undefined) {
    if (isScheduled)
      return 'eth_config has precompiles or system contracts that match no fork of this release'
    return withUnnamedForks(config, [entry])
  }

  // Adding forks cannot help a config that is before the Merge, or already past the reported fork.
  const missing = forksUpTo(fork).filter((name) => !isActive(configured, name))
  const isPastReportedFork = missing.length === 0 && !isReportedAs(configured, fork)
  if (!isActive(configured, 'merge') || isPastReportedFork)
    return `it is at ${configured.fork}, but eth_config is at ${fork}`

  // Add the named forks that the config lacks at this time.
  const extended = withForks(
    config,
    missing.map((name) => ({ key: `${name}Time`, at: position === 'first' ? 0 : at })),
  )
  if (extended.unknownForks.length > config.unknownForks.length) return `it does not schedule the Merge`

  // If the blob parameters agree too, the config has the entry's rules. But if it has no fork at this time,
  // the entry changes something that `eth_config` does not describe.
  const hasForkAtEntry = isScheduled || missing.length > 0
  if (blob === undefined || isSameBlob(blob, rulesAt(extended, at).blob))
    return hasForkAtEntry ? withDepositContract(extended, entry) : withUnnamedForks(config, [entry])

  // The blob parameters differ. That is a contradiction if the entry merely keeps the rules that applied before it.
  const previous = position === 'later' ? rulesAt(extended, at - 1) : undefined
  if (previous && isReportedAs(previous, fork) && isSameBlob(blob, previous.blob))
    return `its fork at ${at} changes blob parameters, but the one in eth_config does not`

  // Otherwise adopt the entry's blob parameters, on the config's latest blob fork or on a new one.
  const blobFork = hasForkAtEntry ? lastBlobFork(extended, at) : { key: UNNAMED_FORK_KEYS.blobs, at }
  return withDepositContract(withForks(extended, [{ ...blobFork, blob }]), entry)
}

/**
 * Adopts the node's deposit contract if the config names none, because nodes differ in their default. Returns
 * the difference if the config names another one.
 */
function withDepositContract(
  config: ChainConfig,
  { at, depositContract }: ReportEntry,
): ChainConfig | string {
  const bytes = rulesAt(config, at).depositContract
  const own = toHex(bytes ?? new Uint8Array(20))

  if (depositContract === undefined || depositContract === own) return config
  if (bytes === undefined)
    return parseChainConfig({ ...config.json, depositContractAddress: depositContract })
  return `its deposit contract is ${own}, but eth_config has ${depositContract}`
}

function lastBlobFork({ json }: ChainConfig, timestamp: number): ScheduledFork {
  return forksIn(json)
    .filter(({ key, at }) => BLOB_FORKS.includes(key) && at <= timestamp)
    .sort((a, b) => a.at - b.at || BLOB_FORKS.indexOf(a.key) - BLOB_FORKS.indexOf(b.key))
    .at(-1) as ScheduledFork
}

/** Returns the rules that `eth_config` describes for a timestamp: those after all block-number forks. */
function rulesAt({ json }: ChainConfig, timestamp: number): Rules {
  return ethereumFamily.read(json).simulatedRules({ number: NEVER, timestamp, merged: true })
}

/** Returns whether an unknown fork activates at exactly this time. */
function isUnknownAt({ unknownForks }: ChainConfig, timestamp: number): boolean {
  return unknownForks.some((fork) => isTimeFork(fork) && fork.at === timestamp)
}

/** Lists the distinct activation times in ascending order, including those of unknown forks. */
function timesOf({ json }: ChainConfig): number[] {
  return [...new Set(forksIn(json).flatMap((fork) => (isTimeFork(fork) ? fork.at : [])))]
}

/**
 * Lists the fork ids that a config may have at a timestamp. There are several, because an unknown key need
 * not be a fork, and an unknown fork's block may not have been reached yet.
 */
function forkIdsOf(
  config: ChainConfig,
  genesis: Pick<Header, 'hash' | 'timestamp'>,
  timestamp: number,
): string[] {
  const unknown = config.unknownForks.flatMap((fork) => (isTimeFork(fork) ? [] : fork.at))
  const start = { ...genesis, hash: fromHex(genesis.hash) }

  return [config.schedule.times, timesOf(config).map((at) => ({ at }))].flatMap((times) =>
    Array.from({ length: unknown.length + 1 }, (_, count) => {
      const blocks = [...new Set([...config.schedule.blocks, ...unknown.slice(0, count)])]
      return forkId(start, { blocks: blocks.sort((a, b) => a - b), times }, timestamp)
    }),
  )
}
