/** The masters' and replicas' parts of portable calls, connected in one thread to a function that plays the node. */
import '#test/support/wasm.ts'
import { RECENT_BLOCKS } from '#ethereum/chain/block/client-chain.ts'
import { PORTABLE_METHODS } from '#ethereum/chain/call-profile.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import type { StateView } from '#ethereum/chain/state-view.ts'
import type { ChannelMessage } from '#base/io/channel.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Fields } from '#base/io/logger.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import { mailboxPair } from '#base/io/testing/mailbox-pair.ts'
import { alwaysWarm } from '#base/io/storage/page-cache.ts'
import type { Hex } from '#base/lib/bytes.ts'
import { type Pace, unpaced } from '#base/lib/pace.ts'
import { createPrng } from '#base/lib/prng.ts'
import { openScope } from '#base/lib/scope.ts'
import { complete } from '#base/lib/steps.ts'
import type { FindingSet } from '#cluster/link/findings/finding-set.ts'
import type { Refutation } from '#cluster/link/findings/refutation.ts'
import { type FindingSets, serveFindings, SYNC_FINDINGS } from '#cluster/link/findings/sync.ts'
import { createFindingSets } from '#master/forwarding/stored-findings.ts'
import type { NodeCall } from '#master/forwarding/portable/node-checks.ts'
import { type PortableMode, PortablePolicy } from '#master/listing/policy.ts'
import { PortableCalls, type PortableDeps } from '#master/forwarding/portable/portable-calls.ts'
import { forwardTrace, portableCall, portableEstimate } from '#replica/rpc/methods/portable-call.ts'
import { Confirmer } from '#replica/rpc/portable/confirmer.ts'
import { Evidence } from '#replica/rpc/portable/evidence.ts'
import { ForwardRequired, type RpcContext } from '#replica/rpc/view/rpc-context.ts'
import { callObject } from '#ethereum/rpc/decode/call-object.ts'
import { stateOverrides } from '#ethereum/rpc/decode/overrides.ts'
import type { ForwardReason } from '#ethereum/rpc/methods/forward-reasons.ts'
import { CODE } from '#ethereum/rpc/server/errors.ts'
import { DEFAULT_SETTINGS } from '#ethereum/rpc/server/settings.ts'

/** The result, or `revert` and its data, or else the reason for which the call was forwarded. */
export type Served = `0x${string}` | `revert ${string}` | ForwardReason

export interface Chain {
  /** Each block by its number. The last is the head. */
  readonly headers: readonly Header[]
  /** The state of all of them. */
  readonly view: StateView
  /** Makes a call at a master's node. */
  call(request: Parameters<NodeCall>, master: number): ReturnType<NodeCall>
}

export interface CallOptions {
  /** `trace` takes one call or a list of them. */
  readonly method?: 'call' | 'estimate' | 'trace'
  readonly overrides?: object | undefined
  readonly callerKey?: number
  readonly header?: Header
  readonly view?: StateView
  readonly pageCache?: ReturnType<typeof alwaysWarm>
  readonly pace?: Pace
}

/** One thread of a replica. */
export interface Thread {
  /** Runs a call once. */
  serve(json: object, options?: CallOptions): Served
  /** Runs a call that is forwarded, and returns true if its caller is told to retry where the node cannot serve it. */
  isRetryable(json: object, options?: CallOptions): boolean
  /** Runs a call as a batch does, which waits once for a profile and once for facts. */
  send(json: object, options?: CallOptions): Promise<Served>
}

/** Starts two masters and two replicas. */
export function startMembers(chain: Chain, clock: Clock) {
  const scope = openScope('members')
  const prng = createPrng('samples')
  /** What a test may change. */
  const node = {
    version: 'node/1',
    forks: [] as { key: string; at: number }[],
    isEnabled: true,
    mode: 'on' as PortableMode,
    isBusy: false,
    blockTimeMs: 2_000,
    announcesTimestamps: true,
    connectionId: 1,
    /** The address of a master that does not respond. */
    silent: '',
    /** The address of a master whose node is down. */
    down: '',
    /** Changes each request to a master, and each response, as another release would. */
    onLink: (message: object): object => message,
  }
  /** The chain's entry in the table of known chains, which a test may change too. */
  const entry = {
    name: 'the test chain',
    chainId: '1',
    genesisHash: '0x01',
    client: 'node',
    forks: ['firstBlock'],
    otherForks: [],
    refusedAccounts: [] as Hex[],
    hasAllForksInConfig: true,
  }
  const conditions = new Map<string, Fields | undefined>()
  const policy = new PortablePolicy(
    { mode: () => (node.isEnabled ? node.mode : 'off'), knownChains: [entry] },
    () => ({
      chainId: 1n,
      genesis: { hash: entry.genesisHash, timestamp: 0 },
      version: node.version,
      ownConfig: { firstBlock: 0, ...Object.fromEntries(node.forks.map(({ key, at }) => [key, at])) },
      report: undefined,
      config: {},
      head: chain.headers.at(-1) as Header,
      isStale: false,
      behind: 0,
      isDevNode: false,
    }),
  )
  /** What each master keeps across a restart. */
  const stored = [createFindingSets(clock), createFindingSets(clock)] as const
  const startMaster = (index: number): PortableCalls => {
    const status = {
      get clientChain() {
        return { blocks: chain.headers.slice(-RECENT_BLOCKS).reverse(), blockTimeMs: node.blockTimeMs }
      },
      get profile() {
        return node
      },
      timestampOf: (block: Pick<Header, 'hash'>) =>
        node.announcesTimestamps
          ? chain.headers.find(({ hash }) => hash === block.hash)?.timestamp
          : undefined,
      rules: {},
      setCondition(code: string, isActive: boolean, fields?: Fields) {
        if (isActive) conditions.set(`${index} ${code}`, fields)
        else conditions.delete(`${index} ${code}`)
      },
    }
    return new PortableCalls({
      call: (...request) => chain.call(request, index),
      status: (() => status) as unknown as PortableDeps['status'],
      isBusy: () => node.isBusy,
      isConnected: () => String(index) !== node.down,
      findings: stored[index]?.portable as FindingSet<Refutation>,
      policy,
      connectionId: () => node.connectionId,
      clock,
      random: createRandom(),
      metrics: { portableChecks: { add() {} } },
    })
  }
  const masters = [0, 1].map(startMaster)

  const overLink = <T>(value: T): T => JSON.parse(JSON.stringify(node.onLink(value as object)))
  const startReplica = () => {
    const confirmer = new Confirmer({
      masters: () => ['0', '1'],
      connect: (address) => async (method, params) => {
        if (address === node.silent) return undefined
        const master = masters[Number(address)] as PortableCalls
        const request = overLink(params[0]) as never
        if (method === SYNC_FINDINGS)
          return overLink(serveFindings(stored[Number(address)] as FindingSets, request))
        return overLink(
          await (method === PORTABLE_METHODS.check ? master.check(request) : master.report(request)),
        )
      },
      hasNoRules: () => true,
      clock,
      scope,
    })
    const addThread = (): Thread => {
      const [own, main] = mailboxPair<ChannelMessage>()
      const evidence = new Evidence(own, { clock, random: { ...createRandom(), unit: () => prng.unit() } })
      confirmer.addThread(main)
      return threadOf(evidence, chain)
    }
    return { ...addThread(), addThread }
  }
  const replicas = [startReplica(), startReplica()]

  type Pair<T extends readonly unknown[]> = [T[number], T[number]]
  return {
    node,
    entry,
    conditions,
    stored,
    masters: masters as Pair<typeof masters>,
    replicas: replicas as Pair<typeof replicas>,
    restartMaster: (index: 0 | 1): void => void (masters[index] = startMaster(index)),
    restartReplica: (index: 0 | 1): void => void (replicas[index] = startReplica()),
    [Symbol.asyncDispose]: () => scope.close(),
  }
}

function threadOf(evidence: Evidence, chain: Chain): Thread {
  const attempt = (
    json: object,
    options: CallOptions = {},
  ): { served: Served; awaitsEvidence?: boolean | undefined; code?: number | undefined } => {
    try {
      return { served: run(json, options, { evidence, chain }) }
    } catch (error) {
      if (!(error instanceof ForwardRequired)) throw error
      const { reason = 'other', awaitsEvidence } = error.fallback
      return {
        served: reason,
        awaitsEvidence,
        code: 'error' in error.fallback ? error.fallback.error.code : undefined,
      }
    }
  }

  return {
    serve: (json, options) => attempt(json, options).served,
    isRetryable: (json, options) => attempt(json, options).code === CODE.limit,
    async send(json, options) {
      for (const awaited = new Set<Served>(); ; await evidence.settled()) {
        const { served, awaitsEvidence } = attempt(json, options)
        if (!awaitsEvidence || awaited.has(served)) return served
        awaited.add(served)
      }
    },
  }
}

function run(
  json: object,
  options: CallOptions,
  { evidence, chain }: { evidence: Evidence; chain: Chain },
): Served {
  const head = chain.headers.at(-1) as Header
  const { method = 'call', overrides, callerKey = 1, header = head, view = chain.view } = options
  const storeView = {
    pageCache: options.pageCache ?? alwaysWarm(),
    header: (number: number) => chain.headers[number],
    stateAt: () => view,
    isInGap: () => false,
    repairMarker: () => ({ verdict: 'trusted', attempts: 0 }),
    chainFrom: 0,
    historyFrom: 0,
  }
  const { pace = unpaced } = options
  const context = {
    evidence,
    callerKey,
    storeView,
    head: { head },
    settings: DEFAULT_SETTINGS,
    pace,
  } as unknown as RpcContext

  const state = stateOverrides(overrides ?? {}, 2)
  const requestOf = (one: object) => ({
    json: one,
    call: callObject(one, 0),
    overridesJson: overrides,
    state,
  })
  if (method === 'trace') forwardTrace([json].flat().map(requestOf), { view, header }, context)

  const handler = method === 'call' ? portableCall : portableEstimate
  const { outcome } = complete(handler(requestOf(json), { view, header }, context))
  return 'error' in outcome ? `revert ${outcome.error.data as string}` : (outcome.result as Served)
}
