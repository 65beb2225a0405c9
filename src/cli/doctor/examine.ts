/**
 * Examines a node with the checks that a master makes at startup, and returns their *findings*: the lines of
 * `drover doctor`'s report, each with a status and possibly a remedy. It only reads from the node.
 */
import type { GenesisBlock } from '#ethereum/chain/fork/genesis.ts'
import { describeFork } from '#ethereum/chain/fork/rules.ts'
import { presetNameOf } from '#ethereum/chain/fork/presets.ts'
import type { ClusterFile } from '#service/cluster-file/cluster-file.ts'
import { createSocketClient } from '#service/runtime/client-address.ts'
import { aborted, anySignal } from '#base/lib/abort.ts'
import { estimateStore } from '#store/size-estimate.ts'
import { Fault } from '#base/lib/fault.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import { openScope } from '#base/lib/scope.ts'
import { silent } from '#base/io/logger.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { createHttpClient } from '#base/io/node/http/client.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import { ChainNotifications } from '#master/client/chain-notifications.ts'
import { createExecutionClient, type ExecutionClient } from '#master/client/client.ts'
import { fetchChainId, fetchGenesisHeader, fetchHead } from '#master/client/fetch.ts'
import { identify } from '#master/client/identify.ts'
import { requireMethods } from '#master/client/required-methods.ts'
import { retryingClient } from '#master/client/retrying-client.ts'
import {
  changeSourcesFinding,
  type Finding,
  notificationFindings,
  settingsFindings,
  findingsOf,
} from '#master/profile/findings.ts'
import { type ClientProfile, lacksOnlyExecutionState } from '#master/profile/profile.ts'
import { ProfileTracker } from '#master/profile/tracker.ts'
import { checkExpectedChain, type ExpectedChain } from '#master/chain/chain-check.ts'
import {
  describeEndOfRules,
  fetchRules,
  requireAgreement,
  type RulesSubject,
} from '#master/rules/chain-config.ts'
import { probeChangeSources } from '#master/prove/change-sources.ts'
import { describeRejections } from '#master/rules/choose-rules.ts'
import { isTransientClientError } from '#master/client/transient-errors.ts'
import { checkDiskSpace, type DiskPlan } from './disk-space.ts'
import { checkFlashblocks } from './flashblocks.ts'
import { checkHeadAge } from './head-age.ts'
import { describeLocalProving } from './local-proving.ts'
import { describeMissingRules } from './missing-rules.ts'
import { collectFault } from '#cluster/snapshot/repository/repository.ts'
import { checkHistoryImport } from './history-import.ts'
import { checkStateSync } from './state-sync.ts'
import { checkPortableCalls, type RunningCluster } from './portable-calls.ts'
import { checkBlockProof } from './prove-block.ts'
import { createReadOnlyPeer } from './read-only-peer.ts'
import { requireClient } from './require-client.ts'
import { checkSizing } from './check-sizing.ts'
import type { Sizing } from './sizing.ts'
import { describeUntrustedForks } from './untrusted-forks.ts'
import { SettingsTracker } from '#master/profile/settings-tracker.ts'
import { checkNodeRules } from './node-rules.ts'
import { checkOutage } from './outage.ts'

export interface ExamineOptions {
  readonly clientUrl: string
  readonly clientTimeoutMs: number
  readonly genesis: GenesisBlock | undefined
  readonly expected: ExpectedChain | undefined
  /** Whether to prove a block, to try each change source, to size the chain, and to find out if replicas can sync from the node. */
  readonly isThorough: boolean
  /** The volume whose free space is checked. The check is skipped for the node of a development chain. */
  readonly disk?: DiskPlan | undefined
  readonly file?: ClusterFile | undefined
  /** Asks the gateways of `file` who serves their calls. */
  readonly fetchTraffic?: RunningCluster['fetchTraffic'] | undefined
}

export interface Examination {
  readonly profile: ClientProfile
  /** A failed finding has the code of the error with which a master would exit. */
  readonly findings: readonly (Finding & { readonly code?: FaultCode })[]
  readonly sizing?: Sizing | undefined
}

/** The chain and the rules with which a block can be proven. */
type Subject = Pick<RulesSubject, 'chain' | 'feed'>

/** The finding on a chain's rules, with the results that later checks depend on. */
type RulesFinding = Examination['findings'][number] & {
  /** False if a master would follow the chain without rules. Defaults to true. */
  readonly hasRules?: boolean
  /** True if an active or scheduled fork is unknown or untested. */
  readonly hasUntrustedForks?: boolean
  /** True if the node differs from the rules, or has not answered the probe of them. */
  readonly differs?: boolean
  /** Missing if the rules could not be determined. */
  readonly subject?: Subject
}

/**
 * Connects to a node and examines it.
 *
 * @throws Fault options/invalid if no node responds at the address, master/missing-method, and the errors of
 *   ExecutionClient.call
 */
export async function examineClient(options: ExamineOptions): Promise<Examination> {
  const { clientUrl: url, clientTimeoutMs: timeoutMs, genesis, file } = options
  await requireClient(url)

  const scope = openScope('examine node')
  try {
    const clock = createClock()
    const http = createHttpClient()
    scope.defer(() => http.close())
    const deps = { clock, http, random: createRandom(), webSocket: createSocketClient(), log: silent }

    const connect = async (): Promise<ExecutionClient> => {
      const client = createExecutionClient({ url, timeoutMs }, deps)
      const connected = new AbortController()
      scope.spawn('client', (signal) => client.run(() => connected.abort(), signal))
      await aborted(anySignal(connected.signal, scope.signal, AbortSignal.timeout(timeoutMs)))
      if (client.connected()) return retryingClient(client, clock)

      // A node that rejects an essential method never counts as connected, so check for that cause first.
      await requireMethods(retryingClient(client, clock), clock)
      throw new Fault('master/client-lost', client.disconnectReason?.() ?? 'cannot connect to the node')
    }

    // Open a second connection for witnesses, as a master does, because an oversized witness closes its
    // connection.
    const [client, heavy] = await Promise.all([connect(), connect()])
    await requireMethods(client, clock)

    // Find out which methods, history and settings the node has. With a genesis file, a master would build a
    // local store of the state, and prove blocks on that.
    const hasProvenStore = (): boolean => genesis !== undefined
    const profiles = await ProfileTracker.open(client, { heavy, hasProvenStore, clock, log: silent })
    const profile = profiles.now()
    const tracker = profile.isDev ? undefined : new SettingsTracker(client, { clock, log: silent })
    await tracker?.probe()

    // Check the chain and its rules, which decide which of the other checks can run.
    const {
      hasRules = true,
      hasUntrustedForks,
      differs = false,
      subject,
      ...rules
    } = await checkRules(client, profile, options)
    const hasTrustedRules = hasRules && !hasUntrustedForks && !differs

    // Each condition implies the one before: a master would accept the node's chain, the node is also not a
    // development node, and it is also ready to be followed.
    const isChainAccepted = rules.status === 'ok' || rules.status === 'limited'
    const isAcceptedRealChain = isChainAccepted && !profile.isDev
    const isReady = isAcceptedRealChain && profile.notReadyReason === undefined

    // Probe the change sources. An examination that is not thorough does so only if a master could not work
    // without one, because the node offers neither witnesses nor proofs, and no genesis file is given.
    const needsChangeSource = genesis === undefined && lacksOnlyExecutionState(profile)
    const checksSources = isReady && (options.isThorough || needsChangeSource)

    // The probes and the proof share one devp2p connection to the node, whose outcome also decides on state sync.
    const sharedPeer = createReadOnlyPeer(client, { url, clock }, scope.signal)
    const proving = { heavy, profile: profiles, sharedPeer, clock, log: silent }
    const sources = checksSources ? await probeChangeSources(client, proving) : undefined
    const hasChangeSource = sources !== undefined && sources.proving.length > 0

    // Try to subscribe to the notifications in which the node pushes each new block's state changes.
    // `refusal` is the reason if that fails.
    const notifications = new ChainNotifications(url, deps)
    const refusal = sources && (await notifications.subscribe())
    notifications.close()

    // Prove a block, unless the node's profile already shows that a master would fail or wait.
    const profileFindings = findingsOf(profile, { hasStore: genesis !== undefined, hasChangeSource })
    const wouldFailOrWait = profileFindings.some(({ status }) => /failed|waiting/.test(status))
    const mayProve = options.isThorough && isChainAccepted && !wouldFailOrWait
    const proof: Finding[] = []
    if (mayProve && subject)
      proof.push(await checkBlockProof(client, { ...proving, chain: subject.chain, feed: subject.feed }))

    // Run the remaining checks, and list all findings in the order in which they are printed.
    const genesisHash = isAcceptedRealChain ? (await fetchGenesisHeader(client)).hash : undefined
    const findings: Examination['findings'][number][] = [rules]
    if (isAcceptedRealChain) findings.push(...(await checkHead(client, clock.wallMs())))
    findings.push(...profileFindings.map(withFaultCode), ...proof)

    if (isReady && options.isThorough && subject) {
      const { config } = subject.feed
      const chain = { ...subject.chain, version: profile.version, config, hasRules, differs }
      const { fetchTraffic } = options
      findings.push(
        ...(await checkPortableCalls(client, chain, file && fetchTraffic && { file, fetchTraffic })),
      )
      findings.push(...(await checkFlashblocks(client, clock)))
    }
    if (isReady) findings.push(await checkOutage(client, profile, { hasRules }))

    if (sources) {
      findings.push(changeSourcesFinding(sources, profile))
      findings.push(...notificationFindings({ ...sources, refusal, hasRules: hasTrustedRules }, profile))
    }
    if (tracker) findings.push(...settingsFindings(tracker.now()))
    if (options.disk && genesisHash)
      findings.push(checkDiskSpace(options.disk, estimateStore(genesisHash).stateBytes))

    const checksStateSync = options.isThorough && genesis === undefined && !profile.isDev
    if (checksStateSync) {
      if (genesisHash) findings.push(describeLocalProving(genesisHash, profile, { hasRules }))
      const syncing = { url, profile, clock, file, genesisHash, earlierDial: sharedPeer.firstDial }
      findings.push(await checkStateSync(client, syncing, scope.signal))
      findings.push(
        ...((await collectFault([], checkHistoryImport(client, { profile, hasRules, clock }))) ?? []),
      )
    }

    // Sample the chain last, because a block may be too large for the connection.
    const hasFailed = findings.some(({ status }) => status === 'failed')
    if (!options.isThorough || hasFailed || profile.isDev || !subject) return { profile, findings }

    const canProve = proof.some(({ status }) => status === 'ok')
    const sampling = { ...proving, chain: subject.chain, feed: subject.feed, canProve, hasRules }
    const { finding, sizing } = await checkSizing(client, sampling, options.disk)
    return { profile, findings: [...findings, finding], sizing }
  } finally {
    await scope.close()
  }
}

/** Adds the code with which a master would exit to a failed finding on the node's profile. */
function withFaultCode(finding: Finding): Examination['findings'][number] {
  return finding.status === 'failed' ? { ...finding, code: 'master/no-state' satisfies FaultCode } : finding
}

/** Returns a finding if the node is behind its public network. */
async function checkHead(client: ExecutionClient, wallMs: number): Promise<Finding[]> {
  const [genesis, head] = await Promise.all([fetchGenesisHeader(client), fetchHead(client)])
  const finding = head && checkHeadAge({ genesisHash: genesis.hash, head }, wallMs)
  return finding ? [finding] : []
}

/**
 * Checks that the node is on the expected chain, and whether a master that starts a new feed would have
 * trusted rules. The finding's status is:
 * - `failed` if a master would exit, for example because this is the wrong chain.
 * - `waiting` if the node is not ready, or has returned a transient error.
 * - `limited` if the rules are missing or unconfirmed, the node differs from them, a fork is unknown, untested
 *   or not scheduled at the node, or a source of rules other than the node's config was rejected.
 * - `ok` otherwise.
 */
async function checkRules(
  client: ExecutionClient,
  { isDev, notReadyReason }: ClientProfile,
  { genesis: file, expected }: ExamineOptions,
): Promise<RulesFinding> {
  const topic = 'rules'
  try {
    const chainId = await fetchChainId(client)
    const genesis = await (file === undefined
      ? fetchGenesisHeader(client)
      : identify(client, file, { isDev }))
    checkExpectedChain(expected, { chainId, genesis })

    const name = `${presetNameOf(genesis.hash) ?? 'custom chain'} (chain ID ${chainId})`
    if (notReadyReason !== undefined && file === undefined)
      return { topic, status: 'waiting', text: `${name}; its rules are checked once the node is ready` }

    // Determine the rules as a master would. A genesis file takes precedence over --chain.
    const given = file
      ? ({ source: '--genesis', config: file.config } as const)
      : expected?.config && ({ source: '--chain', config: expected.config } as const)
    const chain = { chainId, genesis, isDev, given }
    const chosen = await fetchRules(client, chain)
    requireAgreement(chosen)

    const subject = { chain, feed: { ...chosen, base: chosen.head } }
    const text = `${name}; source: ${chosen.source}; confirmed by: ${chosen.confirmedBy}`
    const forks = describeUntrustedForks(chosen.config, chosen.head)
    const limited = (why: string, remedy?: string) =>
      ({ topic, status: 'limited', text: `${text}; ${why}`, remedy, subject }) as const

    // Report only the most serious limit of these rules. A chain whose rules end for good at a fork that it
    // has passed is `ok`, although it has no rules.
    if (chosen.config.noRules !== undefined || chosen.confirmedBy === 'nothing') {
      const { text: why, remedy } = await describeMissingRules(client, chosen)
      return { ...limited(why, remedy), hasRules: false }
    }

    const end = describeEndOfRules(chosen.config, chosen.head)
    if (end) return { topic, status: 'ok', text: `${text}; ${end}`, subject, hasRules: false }

    // An active fork explains a difference, and a scheduled one does not.
    const { objection, note } = await checkNodeRules(client, chain, chosen)
    const limit = forks?.isActive ? forks : (objection ?? forks)
    if (limit)
      return {
        ...limited(limit.text, limit.remedy),
        hasUntrustedForks: forks !== undefined,
        differs: objection !== undefined,
      }

    const [missing] = chosen.missingAtClient
    if (missing)
      return limited(
        `the node does not schedule ${describeFork(missing)}`,
        'upgrade the node before that fork',
      )
    if (chosen.rejected.some(({ source }) => source !== 'node config'))
      return limited(`rejected: ${describeRejections(chosen)}`)

    return { topic, status: 'ok', text: note ? `${text}; ${note}` : text, subject }
  } catch (error) {
    if (!(error instanceof Fault)) throw error
    if (isTransientClientError(error)) return { topic, status: 'waiting', text: error.message }
    return { topic, status: 'failed', text: error.message, code: error.code }
  }
}
