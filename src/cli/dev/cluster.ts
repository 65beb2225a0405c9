/**
 * Starts the cluster of `drover dev`: writes a cluster file, and runs it with the supervisor of `drover run`. Around
 * that, it adds what a demo needs: anvil, a load balancer, some traffic, and the dashboard's buttons.
 *
 * The roles start in stages, so that none warns about another that is still starting. Each process is
 * registered with the command's `Scope` as soon as it starts, and stops when that closes. So a failed or
 * interrupted startup leaves nothing behind.
 */
import { existsSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { type Anvil, startAnvil } from './anvil.ts'
import { type Examination, examineClient } from '#cli/doctor/examine.ts'
import { DEV_ACCOUNTS, DEV_CHAIN_ID } from './genesis.ts'
import { startTraffic } from './traffic.ts'
import { localStorePath } from '#service/master/local-store-path.ts'
import { installPrebuiltWasm } from '#service/runtime/wasm.ts'
import { readExpectedChain } from '#service/runtime/expected-chain.ts'
import { readGenesisBlock } from '#service/runtime/genesis-file.ts'
import { Fault } from '#base/lib/fault.ts'
import { LOW_FLOOR_BYTES } from '#base/io/storage/disk-floor.ts'
import type { Logger } from '#base/io/logger.ts'
import { type Scope } from '#base/lib/scope.ts'
import { fetchStatus } from '#service/dashboard/gateway-status.ts'
import { PRESET_NAMES } from '#ethereum/chain/fork/presets.ts'
import type { ClusterFile } from '#service/cluster-file/cluster-file.ts'
import { checkMachine } from '#service/cluster-file/inputs.ts'
import { PROCESS_OPTIONS, type Role } from '#service/cluster-file/layout.ts'
import { findMachine } from '#service/cluster-file/machine.ts'
import type { Member } from '#service/cluster-file/processes.ts'
import { fetchChainId } from '#cli/doctor/require-client.ts'
import { reservePort } from '#base/io/node/net/reserve-port.ts'
import { redactUrl } from '#base/lib/url-format.ts'
import { Processes, type Running } from '#service/run/processes.ts'
import {
  choosePublicPort,
  CLUSTER_FILE,
  DEV_GENESIS_FILE,
  type DevNode,
  NODE_URL_VARIABLE,
  readEditedFile,
  requireNodeIn,
  reserveLayout,
  writeClusterFile,
} from './cluster-file.ts'
import { prepareDataDirectory, resetControlStore, resolveClusterId } from './data-directory.ts'
import { describeSecret, unsetOverrides, withheldVariables } from './environment.ts'
import { offerFaults } from './faults.ts'
import { listenOnFreePort } from './free-port.ts'
import { startLoadBalancer } from './load-balancer.ts'
import { prepareOnDemandReplica } from './on-demand-replica.ts'
import type { DevOptions } from './options.ts'

/**
 * Longest wait for the cluster to serve requests. After it, the addresses are printed even if the cluster is
 * still catching up.
 */
const SERVING_MS_MAX = 8_000
/** Timeout of a call while the node is checked. It equals the masters' default. */
const CLIENT_TIMEOUT_MS = 10_000
const PROBE_EVERY_MS = 25
/**
 * The stage in which each kind of process starts. A stage begins when the processes of the previous one are
 * ready.
 */
const STAGES = {
  feed: 0,
  control: 0,
  master: 1,
  replica: 1,
  gateway: 2,
  dashboard: 3,
  snapshot: 3,
  retain: 3,
}

/**
 * Shows a step of the startup until all its tasks have finished, and returns their results. If a task fails,
 * the step rejects and prints no line.
 *
 * @param detail describes the results; the default is their count
 */
export type Step = <T>(
  name: string,
  tasks: readonly Promise<T>[],
  detail?: (results: T[]) => string,
) => Promise<T[]>

/** The HTTP URLs of a dev cluster. */
export interface Endpoints {
  /** Where callers send requests: the only gateway, or the load balancer in front of several. */
  readonly rpc: string
  readonly gateways: readonly string[]
  readonly replicas: readonly string[]
  /** Undefined if the user has removed it from the cluster file. */
  readonly dashboard: string | undefined
}

export interface DevCluster {
  /** False if a member was still catching up when the wait for it ended. */
  readonly isServing: boolean
  readonly endpoints: Endpoints
  /** The path of the cluster file. */
  readonly config: string
  /** True if the user has edited the cluster file. */
  readonly isEdited: boolean
  /** The rows of the table of addresses that `drover dev` prints. */
  readonly addresses: readonly (readonly [what: string, where: string])[]
  /** A curl command that sends a first request. */
  readonly example: string
}

interface DevDeps {
  readonly log: Logger
  readonly scope: Scope
  readonly step: Step
  /** Shows what the checks of `drover doctor` have found about the user's node. */
  onFindings(findings: Examination['findings']): void
}

/** Starts all processes, and waits briefly until they serve. @throws Fault options/*, dev/*, net/port-in-use */
export async function startCluster(values: DevOptions, deps: DevDeps): Promise<DevCluster> {
  const { log, scope, step } = deps
  if (values.clientUrl !== undefined) process.env[NODE_URL_VARIABLE] = values.clientUrl

  // Check an edited cluster file and the user's node before anything is written.
  const edited =
    values.dataPath === undefined ? undefined : readEditedFile(resolve(values.dataPath, CLUSTER_FILE))
  const editedUrl = edited && requireNodeIn(edited, values.clientUrl)
  const attached = values.clientUrl === undefined ? undefined : await attach(values.clientUrl, values, deps)
  scope.signal.throwIfAborted()

  const dir = await prepareDataDirectory(values, scope)
  const config = join(dir, CLUSTER_FILE)
  if (edited === undefined) resetControlStore(dir)
  else
    log.warn('the cluster file has been edited, so it replaces the options: delete it to apply them', {
      file: config,
    })
  const cluster = edited?.document.options['cluster']?.text ?? (await resolveClusterId(dir, log))

  // Start anvil, unless the cluster follows the user's node, and then the roles.
  const anvil = attached ? undefined : await startOwnAnvil(values, { dir, url: editedUrl }, deps)
  const node = attached ?? {
    url: (anvil as Anvil).webSocket,
    chain: `${DEV_CHAIN_ID}`,
    genesisPath: DEV_GENESIS_FILE,
    isDev: true,
  }
  const { processes, port, secret, markStarted } = await startRoles(
    values,
    { config, cluster, edited, node },
    deps,
  )

  const processesOf = (role: Member) => processes.filter(({ process }) => process.role === role)
  const rpc = `http://127.0.0.1:${port}`
  const gateways = processesOf('gateway').map(urlOf)
  const replicas = processesOf('replica').map(urlOf)
  const [dashboard] = processesOf('dashboard')
  const example = exampleRequest(rpc, DEV_ACCOUNTS[anvil === undefined ? 0 : 1])

  const served = await Promise.all(
    gateways.map((url) => waitUntilServing(url, replicas.length, scope.signal)),
  )
  markStarted()

  if (anvil !== undefined) {
    const traffic = startTraffic(
      anvil.http,
      { gateways, balancer: rpc },
      { blockTimeMs: values.blockTimeMs, log },
      scope,
    )
    await step('traffic', [traffic], () => 'token transfers, and the reads of a wallet')
  }

  // Enable the dashboard's buttons, which stop and start members, and add an on-demand replica.
  const stoppable = [...processesOf('master'), ...processesOf('replica'), ...processesOf('gateway')]
  const members = stoppable.map(({ child }) => child)
  const [model] = processesOf('replica')
  const onDemand = model && prepareOnDemandReplica(model.process, { log, scope })
  if (dashboard) offerFaults(dashboard.child, { members, anvil, onDemand, request: example })

  return {
    isServing: served.every(Boolean),
    example,
    config,
    isEdited: edited !== undefined,
    endpoints: { rpc, gateways, replicas, dashboard: dashboard && urlOf(dashboard) },
    addresses: [
      ...listAddresses(processesOf),
      ['secret', secret],
      ['node', anvil === undefined ? redactUrl(node.url) : `${anvil.http} (anvil, with generated traffic)`],
      ['datadir', values.dataPath === undefined ? `${dir} (removed on exit)` : dir],
    ],
  }
}

/** Returns a curl command that reads the balance of `account`. */
function exampleRequest(rpc: string, account: string): string {
  return `curl -s ${rpc} -H 'content-type: application/json' -d '{"jsonrpc":"2.0","id":1,"method":"eth_getBalance","params":["${account}","latest"]}'`
}

/** Lists the addresses of the gateways, replicas, masters and feed host. */
function listAddresses(processesOf: (role: Member) => readonly Running[]): DevCluster['addresses'] {
  const row = (one: Running, note = '') => [one.child.name, urlOf(one) + note] as const
  return [
    ...[...processesOf('gateway'), ...processesOf('replica')].map((one) => row(one)),
    ...processesOf('master').map((one) => row(one, ' (admin and metrics)')),
    ...processesOf('feed').flatMap(({ process: { address } }) => [
      ['feed', `${address} (for --feed)`] as const,
      ['gossip', `${address} (for --join)`] as const,
    ]),
  ]
}

/**
 * Starts the processes of the cluster file, stage by stage. Returns them with the JSON-RPC port, which is
 * that of the only gateway, or of the load balancer.
 *
 * @param config the path of the cluster file
 * @param cluster the cluster's ID
 * @param edited the parsed cluster file, if the user has edited it
 */
async function startRoles(
  values: DevOptions,
  {
    config,
    cluster,
    edited,
    node,
  }: {
    readonly config: string
    readonly cluster: string
    readonly edited: ClusterFile | undefined
    readonly node: DevNode
  },
  deps: DevDeps,
) {
  const { scope, step } = deps
  // Lower the default of `--min-free-disk` for a dev node, since no real node's database then shares the disk.
  const hasLowFloor = node.isDev && !values.given.includes('freeDiskBytesMin')
  const written = hasLowFloor ? { ...values, freeDiskBytesMin: LOW_FLOOR_BYTES } : values

  const layout = await reserveLayout(values, scope)
  const { supervisor, markStarted } = createSupervisor({ retriesPorts: edited === undefined }, deps)
  const processesOf = (role: Member) => supervisor.running.filter(({ process }) => process.role === role)
  const ready = (role: Member) => processesOf(role).map(({ child }) => child.ready)

  /** Starts all stages up to that of `last`. An unedited file is rewritten first, because a port may have changed. */
  const startUpTo = async (last: Member): Promise<ClusterFile> => {
    const file = readEditedFile(config) ?? writeClusterFile(config, written, { cluster, node, layout })
    unsetOverrides(file)
    const { processes } = checkMachine({ file, machine: await findMachine(file, undefined) })
    scope.signal.throwIfAborted()

    await supervisor.change(
      processes.filter(({ role }) => STAGES[role] <= STAGES[last]),
      file,
    )
    return file
  }

  /** Starts a role that users connect to. Unless its ports are fixed, it tries the next port if one is in use. */
  const startPublic = (role: 'gateway' | 'dashboard'): Promise<unknown> => {
    const start = () =>
      startUpTo(role).then(() => step(processesOf(role).length > 1 ? `${role}s` : role, ready(role)))

    const hasFixedPorts = edited !== undefined || layout[role].length > 1
    if (hasFixedPorts) return start()
    return choosePublicPort(role, { values, layout }, start)
  }

  const secret = describeSecret(await startUpTo('feed'))
  await step('feed', ready('feed'))
  if (processesOf('control').length > 0) await step('control store', ready('control'))

  await startUpTo('replica')
  await step('masters', ready('master'))
  await step('replicas', ready('replica'))

  await startPublic('gateway')
  const ports = processesOf('gateway').map(portOf)
  const balance = (port: number) => startLoadBalancer(port, ports, scope).then(() => port)
  const port = ports.length === 1 ? ports[0] : await listenOnFreePort(values.port, '--port', balance)

  await startPublic('dashboard')
  return { processes: supervisor.running, port, secret, markStarted }
}

/**
 * Creates the supervisor of the roles. Once `markStarted` has been called, it restarts any role that exits.
 *
 * Before that, an exit fails the whole startup, because it means invalid options, directories or chain data,
 * which a restart would not fix. The exception is a damaged store, which the role replaces when it is
 * restarted.
 *
 * @param retriesPorts true if a gateway or dashboard whose port is in use may try another port, instead of
 * failing the startup
 */
function createSupervisor({ retriesPorts }: { readonly retriesPorts: boolean }, { log, scope }: DevDeps) {
  let isUp = false
  const markStarted = (): void => {
    isUp = true
  }

  const supervisor = new Processes({
    log,
    args: [],
    withheldVariables,
    hooks: (name) => ({
      restart: (code) => isUp || code === 'store/damaged',
      onExit(reason, code) {
        const message = `the cluster did not start: ${name} exited (${reason}); see its error above`

        // Keep the startup going if a public port was in use, because `choosePublicPort` then tries the next one.
        const hasPublicPort = name === 'gateway' || name === 'dashboard'
        if (retriesPorts && code === 'net/port-in-use' && hasPublicPort) return new Fault(code, message)
        return failScope(scope, new Fault('dev/role-failed', message))
      },
    }),
  })
  scope.defer(() => supervisor.close())

  // If the startup is interrupted, stop the roles all at once, because there are no requests to drain yet. The feed
  // host and the control store stop later, because the roles use them while they shut down.
  scope.signal.addEventListener('abort', () => {
    for (const { process, child } of supervisor.running)
      if (!isUp && STAGES[process.role] > STAGES.feed) void child.stop()
  })
  return { supervisor, markStarted }
}

function portOf({ process: { role, options } }: Running): number {
  return Number(options['port']?.text ?? PROCESS_OPTIONS[role as Role].port.default)
}

function urlOf(running: Running): string {
  return `http://127.0.0.1:${portOf(running)}`
}

/** Checks the user's node, and describes it for the cluster file. */
async function attach(url: string, values: DevOptions, { onFindings }: DevDeps): Promise<DevNode> {
  const { profile, findings } = await checkClient(url, values)
  onFindings(findings)

  const chain = values.chain ?? (await fetchChainId(url))?.toString()
  if (chain === undefined)
    throw new Fault('options/missing', 'the node did not report its chain: name it with --chain')

  const isNameOrId = PRESET_NAMES.includes(chain.toLowerCase()) || !Number.isNaN(Number(chain))
  const genesisPath = values.genesisPath && resolve(values.genesisPath)
  return { url, chain: isNameOrId ? chain : resolve(chain), genesisPath, isDev: profile.isDev }
}

/**
 * Makes the checks of `drover doctor`, so that an invalid file or an unusable node gives one clear error instead
 * of one from each role.
 *
 * @throws Fault options/*, and the error with which a master would exit
 */
async function checkClient(clientUrl: string, values: DevOptions): Promise<Examination> {
  installPrebuiltWasm()

  // The disk must hold one copy of the state for each replica, if the replicas are about to download it.
  const hasFeed = values.dataPath !== undefined && existsSync(join(values.dataPath, 'feed'))
  const startsStateSync = !hasFeed && values.genesisPath === undefined && values.state === 'sync'
  const copies = startsStateSync ? values.replicas : 0
  const examined = await examineClient({
    disk: { ...values, path: values.dataPath ?? tmpdir(), copies },
    clientUrl,
    clientTimeoutMs: CLIENT_TIMEOUT_MS,
    genesis: values.genesisPath === undefined ? undefined : readGenesisBlock(values.genesisPath),
    expected: readExpectedChain(values),
    // Skip the slow checks, such as proving a block and testing state sync. The master and the replica that
    // syncs the state do that work anyway.
    isThorough: false,
  })

  // Ignore the failures that only prevent a first start. If the feed exists, a master continues it even if
  // the check of the chain's rules fails, unless the node is on another chain. If the master has a local
  // store, it does not need the node's state to start.
  const hasStore = hasFeed && existsSync(localStorePath({ dataPath: join(values.dataPath ?? '', 'm1') }))
  const failed = examined.findings.find(({ topic, status, code }) => {
    if (hasFeed && topic === 'rules' && code !== 'master/foreign-client') return false
    if (hasStore && code === 'master/no-state') return false
    return status === 'failed'
  })

  if (failed?.code === undefined) return examined
  throw new Fault(failed.code, failed.remedy ? `${failed.text}. To fix this, ${failed.remedy}` : failed.text)
}

/** Fails the scope with `fault`, which stops the whole cluster, and returns the fault. */
function failScope(scope: Scope, fault: Fault): Fault {
  scope.spawn('child process', () => Promise.reject(fault))
  return fault
}

/** Starts anvil as a step of the startup. `url` is where an edited cluster file expects it, if there is one. */
async function startOwnAnvil(
  { blockTimeMs, dataPath }: DevOptions,
  { dir, url }: { readonly dir: string; readonly url: string | undefined },
  { log, scope, step }: DevDeps,
): Promise<Anvil | undefined> {
  const onExit = (reason: string): Fault =>
    failScope(scope, new Fault('dev/client-failed', `anvil exited (${reason}); restart drover dev`))
  const proxyPort = Number(URL.parse(url ?? '')?.port) || (await reservePort(scope))

  const starting = startAnvil(
    { dir, genesisFile: join(dir, DEV_GENESIS_FILE), proxyPort, blockTimeMs, log, onExit },
    scope,
  )
  const [anvil] = await step(
    'anvil',
    [starting],
    () => `chain ${DEV_CHAIN_ID}, a block every ${blockTimeMs / 1_000} s`,
  )

  if (dataPath !== undefined) anvil?.enablePersistence()
  return anvil
}

/**
 * Waits, for at most `SERVING_MS_MAX`, until the gateway has a head and a master, and all replicas are ready. Returns
 * whether that happened.
 */
async function waitUntilServing(gateway: string, replicas: number, signal: AbortSignal): Promise<boolean> {
  const end = performance.now() + SERVING_MS_MAX
  while (performance.now() < end) {
    const status = await fetchStatus(gateway).catch(() => undefined)
    if (status?.head) {
      const hasMaster = status.masters.some(({ client }) => client !== 'unlinked')
      const readyReplicas = status.replicas.filter(({ phase }) => phase === 'ready').length
      if (hasMaster && readyReplicas === replicas) return true
    }

    await sleep(PROBE_EVERY_MS, undefined, { signal })
  }
  return false
}
