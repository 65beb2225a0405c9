/**
 * `drover dev`: runs a complete cluster on one machine, with each role in its own process. This process
 * starts and supervises the roles, generates some traffic, prints their addresses, and shuts them down in
 * order.
 */
import { existsSync, globSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { styleText } from 'node:util'
import { type Anvil, startAnvil } from '#dev/anvil.ts'
import { chainFiles } from '#dev/chain-files.ts'
import { type Examination, examineClient } from '#doctor/examine.ts'
import { renderFindings } from '#cli/doctor/findings.ts'
import { DEV_ACCOUNTS, DEV_CHAIN_ID, devGenesis } from '#dev/genesis.ts'
import { offerFaults, startDevDashboard } from './dashboard.ts'
import { createSteps } from './start-progress.ts'
import { startStatusLine } from './status-line.ts'
import { type Child, superviseChild } from '#runtime/supervisor.ts'
import { type Endpoints, readyLine } from './ready-line.ts'
import { startRoles } from './roles.ts'
import { startTraffic } from '#dev/traffic.ts'
import { localStoreOptions } from '#options/roles/master.ts'
import { localStorePath } from '#service/master/local-store-path.ts'
import { installCommittedWasm } from '#runtime/wasm.ts'
import { readExpectedChain } from '#runtime/expected-chain.ts'
import { readGenesisBlock } from '#runtime/genesis-file.ts'
import { loggerFor, logOptions } from '#runtime/logging.ts'
import { runService, STOP_ALL_MS } from '#runtime/service.ts'
import { defaultFloorBeside } from '#doctor/disk-space.ts'
import { isStyled } from '#runtime/terminal.ts'
import { Fault, messageOf } from '#lib/fault.ts'
import { floorOptions, LOW_FLOOR_BYTES } from '#io/storage/disk-floor.ts'
import { lockHolderPid, lockDirectory } from '#io/node/disk/directory-lock.ts'
import type { Logger } from '#io/logger.ts'
import type { OptionTable, OptionValues } from '#lib/options.ts'
import { openScope, type Scope } from '#lib/scope.ts'
import { masterOptions } from '#master/options.ts'
import { methodListOptions, routeOptions } from '#gateway/forward/options.ts'
import { checkForwardLists } from '#gateway/forward/policy.ts'
import { gatewayOptions } from '#gateway/options.ts'
import { formatValue } from '#options/format.ts'
import { replicaOptions } from '#replica/rpc/options.ts'
import { stateSyncOptions } from '#replica/state-sync/options.ts'
import { parseEnode } from '#devp2p/enode.ts'
import { backfillOptions } from '#replica/sync/backfill/options.ts'
import { defineCommand } from '#cli/command.ts'
import { fetchStatus } from '#service/dashboard/gateway-status.ts'
import { makeDirectory } from '#io/node/disk/make-directory.ts'
import { vhostOptions } from '#io/net/ports.ts'
import { corsOptions, parseCorsOrigins } from '#rpc/cors.ts'
import { rpcSettingsOptions } from '#rpc/settings.ts'
import { responseSizeOptions } from '#io/storage/spools.ts'
import { checkMethodLists } from '#gateway/forward/prefer-node.ts'

const { bodyBytesMax, requestTimeMaxMs } = gatewayOptions
const { txSyncTimeoutMs, txSyncTimeoutMaxMs } = routeOptions
const gatewaySettings = {
  bodyBytesMax,
  requestTimeMaxMs,
  txSyncTimeoutMs,
  txSyncTimeoutMaxMs,
  ...methodListOptions,
  ...corsOptions,
  ...vhostOptions,
}

const options = {
  port: {
    flag: 'port',
    type: 'integer',
    default: '8545',
    min: 1,
    max: 65_535,
    value: 'port',
    help: 'JSON-RPC port: of the gateway, or of a load balancer in front of several. If it is in use, the next free one is used',
  },
  dashboardPort: {
    flag: 'dashboard-port',
    type: 'integer',
    default: '8700',
    min: 1,
    max: 65_535,
    value: 'port',
    help: 'Port of the dashboard. If it is in use, the next free one is used',
  },
  masters: {
    flag: 'masters',
    type: 'integer',
    min: 1,
    max: 8,
    help: 'Number of masters, all following the same client (default: 2, or 1 with --client)',
  },
  replicas: { flag: 'replicas', type: 'integer', default: '2', min: 1, max: 16, help: 'Number of replicas' },
  gateways: {
    flag: 'gateways',
    type: 'integer',
    min: 1,
    max: 8,
    help: 'Number of gateways, which share one head (default: 2, or 1 with --client)',
  },
  trie: {
    flag: 'trie',
    type: 'switch',
    help: 'Keep state tries: verify every state root, and serve eth_getProof and eth_simulateV1 from replicas',
  },
  blockTimeMs: {
    flag: 'block-time',
    type: 'duration',
    default: '1s',
    min: 50,
    max: 60_000,
    help: 'Block time of anvil',
  },
  dataPath: {
    flag: 'datadir',
    type: 'text',
    value: 'dir',
    help: 'Data directory, kept between runs (default: a temporary directory)',
  },
  clientUrl: {
    flag: 'client',
    type: 'text',
    address: 'client',
    secret: 'url',
    value: 'url',
    group: 'Execution client',
    help: 'Follow this execution client instead of anvil: ipc:PATH, ws:// or http://',
  },
  chain: masterOptions.chain,
  trustRulesAt: masterOptions.trustRulesAt,
  genesisPath: {
    flag: 'genesis',
    type: 'text',
    value: 'file',
    group: 'Execution client',
    help: "geth-format genesis file, to execute the client's chain from block 0. Without it, the cluster starts at a recent block",
  },
  state: {
    flag: 'state',
    type: 'choice',
    choices: ['sync', 'on-demand'],
    default: 'sync',
    group: 'Execution client',
    help: "How replicas get the client's state: sync downloads all of it in the background; on-demand fetches only what callers read",
  },
  stateSyncEnodes: { ...stateSyncOptions.stateSyncEnodes, group: 'Execution client' },
  json: {
    flag: 'json',
    type: 'switch',
    help: 'Print only one line of JSON, with the JSON-RPC URL and those of the gateways, replicas and dashboard, once they all respond',
  },
  lenientParams: gatewayOptions.lenientParams,
  forwardMethods: { ...routeOptions.forwardMethods, group: 'JSON-RPC' },
  denyMethods: { ...routeOptions.denyMethods, group: 'JSON-RPC' },
  preconfirmations: { ...routeOptions.preconfirmations, group: 'JSON-RPC' },
  idempotentSends: { ...routeOptions.idempotentSends, group: 'JSON-RPC' },
  ...rpcSettingsOptions,
  ...gatewaySettings,
  ...responseSizeOptions,
  horizon: replicaOptions.horizon,
  ...backfillOptions,
  syncDutyCyclePercent: stateSyncOptions.syncDutyCyclePercent,
  freeDiskBytesMin: {
    ...floorOptions.freeDiskBytesMin,
    help: `${floorOptions.freeDiskBytesMin.help}. With anvil or another dev node, the default is 128MiB`,
  },
  localProving: localStoreOptions.localProving,
  ...logOptions,
  logLevel: { ...logOptions.logLevel, default: 'warn' },
} as const satisfies OptionTable

/**
 * Longest wait for the cluster to serve requests. After it, the addresses are printed even if the cluster is
 * still catching up.
 */
const SERVING_MS_MAX = 8_000
/** Name of the generated genesis file in the data directory of a cluster that runs its own anvil. */
const DEV_GENESIS_FILE = 'genesis.json'
/**
 * Longest wait for a previous cluster to release its locks. After it, startup continues, and a role whose
 * directory is still locked reports the holder.
 */
const PREVIOUS_CLUSTER_MS_MAX = 30_000
/** Timeout of a call while the client is checked. It equals the masters' default. */
const CLIENT_TIMEOUT_MS = 10_000
const PROBE_EVERY_MS = 25
const PARENT_EVERY_MS = 500

type DevOptions = OptionValues<typeof options> & {
  readonly masters: number
  readonly gateways: number
  readonly hasDefaultFloor: boolean
}

export const devCommand = defineCommand({
  name: 'dev',
  description:
    'Starts anvil, a feed host, masters, replicas, gateways and a dashboard as separate processes, and stops them all on Ctrl-C. With anvil, it also generates a few transfers per block and 20 reads per second.',
  examples: [
    'drover dev',
    'drover dev --replicas 4 --gateways 3 --block-time 250ms',
    'drover dev --client ipc:/path/to/geth.ipc --datadir ./cluster',
  ],
  featured: [
    'port',
    'dashboard-port',
    'masters',
    'replicas',
    'gateways',
    'block-time',
    'datadir',
    'trie',
    'json',
    'client',
    'chain',
    'genesis',
    'state',
  ],
  options,
  async run({ values: given, origins }) {
    // Beside a real node, a second master would double the load on it, and may keep another copy of its state.
    const redundancy = given.clientUrl === undefined ? 2 : 1
    const values = {
      ...given,
      masters: given.masters ?? redundancy,
      gateways: given.gateways ?? redundancy,
      hasDefaultFloor: origins.freeDiskBytesMin === 'default',
    }
    if (values.hasDefaultFloor && values.clientUrl !== undefined)
      values.freeDiskBytesMin = defaultFloorBeside(
        values.clientUrl,
        values.dataPath ?? tmpdir(),
        values.freeDiskBytesMin,
      )
    checkForwardLists(values)
    checkMethodLists(values)
    parseCorsOrigins(values)
    const log = loggerFor('dev', values)
    const scope = openScope('dev')
    stopWithNpm(scope)
    const start = async () => {
      const cluster = await startCluster(values, log, scope)
      scope.signal.throwIfAborted()
      if (values.json) process.stdout.write(await readyLine(cluster.endpoints, scope.signal))
      else {
        printCluster(cluster)
        const line = startStatusLine(cluster.endpoints.gateways, process.stdout)
        scope.defer(() => line.stop())
      }
      return { gateway: cluster.endpoints.rpc, page: cluster.endpoints.dashboard }
    }
    await runService({ log, scope }, start, { stopMs: STOP_ALL_MS, report: 'afterStop' })
  },
})

/**
 * Stops the cluster when npm's shell exits. That shell does not forward SIGTERM, so stopping `npm start`
 * would otherwise leave the cluster running.
 */
function stopWithNpm(scope: Scope): void {
  if (process.env['npm_lifecycle_event'] === undefined) return
  const shell = process.ppid
  const timer = setInterval(() => {
    if (process.ppid === shell) return
    clearInterval(timer) // a second signal would kill the process before it has cleaned up
    process.kill(process.pid, 'SIGTERM')
  }, PARENT_EVERY_MS)
  scope.defer(() => clearInterval(timer))
}

/** Returns the arguments that pass the numeric options of a table on to a role. */
function argsOf(table: OptionTable, values: Readonly<Record<string, unknown>>): string[] {
  return Object.entries(table).flatMap(([name, { flag, type }]) =>
    values[name] === undefined ? [] : `--${flag}=${values[name]}${type === 'duration' ? 'ms' : ''}`,
  )
}

interface DevCluster {
  /** False if a member was still catching up when the wait for it ended. */
  readonly isServing: boolean
  readonly endpoints: Endpoints
  readonly addresses: readonly (readonly [what: string, where: string])[]
  readonly note: string | undefined
  readonly example: string
}

/**
 * Starts all processes of the cluster. The scope owns each one as soon as it starts, so a failed or
 * interrupted startup leaves nothing behind.
 */
async function startCluster(values: DevOptions, log: Logger, scope: Scope): Promise<DevCluster> {
  const chainFlag = values.genesisPath !== undefined ? '--genesis' : values.chain !== undefined && '--chain'
  if (chainFlag && values.clientUrl === undefined)
    throw new Fault(
      'options/invalid',
      `${chainFlag} applies only to an external execution client: add --client, or omit ${chainFlag}`,
    )
  for (const enode of values.stateSyncEnodes) parseEnode(enode)
  const syncsState =
    values.clientUrl !== undefined && values.genesisPath === undefined && values.state === 'sync'
  if (values.stateSyncEnodes.length > 0 && !syncsState)
    throw new Fault(
      'options/invalid',
      '--state-sync-enode applies only to state sync: add --client, and omit --genesis and --state on-demand',
    )
  const examined = values.clientUrl === undefined ? undefined : await checkClient(values.clientUrl, values)
  scope.signal.throwIfAborted()
  const dir = openDataDirectory(values.dataPath, scope)
  await waitForPreviousCluster(dir, values, scope.signal)
  if (
    values.clientUrl === undefined &&
    existsSync(join(dir, 'feed')) &&
    !existsSync(join(dir, DEV_GENESIS_FILE))
  )
    throw new Fault(
      'options/invalid',
      `${dir} was created for an external execution client: pass --client again, or choose another --datadir`,
    )
  const limits = examined?.findings.filter(({ status }) => status !== 'ok') ?? []
  if (!values.json && limits.length > 0) process.stdout.write(`${renderFindings(limits)}\n\n`)
  const step = createSteps(values.json ? undefined : process.stdout)
  const usesAnvil = values.clientUrl === undefined
  const genesisPath = usesAnvil ? writeGenesis(dir) : values.genesisPath
  const describeChain = () => `chain ${DEV_CHAIN_ID}, a block every ${values.blockTimeMs / 1_000} s`
  const [anvil] = usesAnvil
    ? await step('anvil', [startOwnAnvil(values, { dir, log }, scope)], describeChain)
    : []
  const client = values.clientUrl ?? (anvil as Anvil).webSocket
  const starter = { ...childStarter(values, client, log, scope), step }
  const hasLowFloor = values.hasDefaultFloor && (usesAnvil || examined?.profile.isDev)
  const plan = {
    masters: values.masters,
    replicas: values.replicas,
    trie: values.trie,
    dir,
    gateways: values.gateways,
    port: values.port,
    genesisPath,
    chain: values.chain,
    trustRulesAt: values.trustRulesAt,
    localProving: values.localProving,
    syncArgs: ['--sync-duty-cycle', `${values.syncDutyCyclePercent}`],
    freeDiskBytesMin: hasLowFloor ? LOW_FLOOR_BYTES : values.freeDiskBytesMin,
    masterArgs: argsOf(responseSizeOptions, values),
    replicaArgs: [
      ...argsOf({ ...rpcSettingsOptions, ...responseSizeOptions, bodyBytesMax, requestTimeMaxMs }, values),
      `--state-history=${formatValue(options.horizon, values.horizon)}`,
      ...(values.history ? [`--block-history=${formatValue(options.history, values.history)}`] : []),
    ],
    gatewayArgs: [
      ...argsOf({ ...gatewaySettings, ...responseSizeOptions }, values),
      ...(values.lenientParams ? ['--lenient-params'] : []),
      ...(values.idempotentSends ? ['--idempotent-sends'] : []),
      ...(values.preconfirmations ? ['--preconfirmations'] : []),
      ...(values.forwardMethods.length > 0 ? ['--forward-methods', values.forwardMethods.join()] : []),
      ...(values.denyMethods.length > 0 ? ['--deny-methods', values.denyMethods.join()] : []),
    ],
    syncsState: values.state === 'sync',
    stateSyncEnodes: values.stateSyncEnodes,
    // A dev node can change its state without a block, which a replica that stores fetched state would miss.
    fetchesMissingState: genesisPath === undefined && !examined?.profile.isDev,
  }
  const roles = await startRoles(plan, starter, scope)

  const rpc = `http://127.0.0.1:${roles.port}`
  const gateways = roles.gateways.map(({ url }) => url)
  const holder = DEV_ACCOUNTS[anvil === undefined ? 0 : 1]
  const example = `curl -s ${rpc} -H 'content-type: application/json' -d '{"jsonrpc":"2.0","id":1,"method":"eth_getBalance","params":["${holder}","latest"]}'`
  const starting = startDevDashboard(values, roles, starter)
  await step('dashboard', [starting])
  const dashboard = await starting
  const served = await Promise.all(
    gateways.map((url) => waitUntilServing(url, values.replicas, scope.signal)),
  )
  starter.markStarted()
  if (anvil !== undefined) {
    const traffic = startTraffic(anvil.http, rpc, { blockTimeMs: values.blockTimeMs, log }, scope)
    await step('traffic', [traffic], () => 'token transfers, and the reads of a wallet')
  }
  offerFaults(dashboard.child, { roles, anvil, request: example })
  return {
    isServing: served.every(Boolean),
    example,
    endpoints: { rpc, gateways, replicas: roles.replicas.map(({ url }) => url), dashboard: dashboard.url },
    note: roles.port === values.port ? undefined : `port ${values.port} is in use`,
    addresses: [
      ...roles.gateways.map(({ id, url }) => [id, url] as const),
      ...roles.replicas.map(({ id, url }) => [id, url] as const),
      ...roles.masters.map(({ id, url }) => [id, `${url} (admin and metrics)`] as const),
      ['feed', `${roles.feed} (for --feed)`],
      ['gossip', `${roles.feed} (for --join)`],
      ['client', anvil === undefined ? client : `${anvil.http} (anvil, with generated traffic)`],
      ['datadir', values.dataPath === undefined ? `${dir} (removed on exit)` : dir],
    ],
  }
}

/** Waits for the children of a killed `drover dev`, which stop by themselves and hold their locks until then. */
async function waitForPreviousCluster(
  dir: string,
  { masters, replicas }: DevOptions,
  signal: AbortSignal,
): Promise<void> {
  const numbered = (prefix: string, length: number) => Array.from({ length }, (_, i) => `${prefix}${i + 1}`)
  const stores = ['feed', ...numbered('m', masters), ...numbered('r', replicas)]
  const locks = [
    chainFiles(dir).lock,
    ...globSync(
      stores.map((name) => `${name}/**/writer.lock`),
      { cwd: dir },
    ).map((lock) => join(dir, lock)),
  ]
  const deadlineMs = performance.now() + PREVIOUS_CLUSTER_MS_MAX
  while (locks.some((lock) => lockHolderPid(lock) !== undefined) && performance.now() < deadlineMs)
    await sleep(PROBE_EVERY_MS, undefined, { signal })
}

/**
 * Makes the checks of `drover doctor`, so that an invalid file or an unusable client gives one clear error instead
 * of one from each role.
 *
 * @throws Fault options/*, and the error with which a master would exit
 */
async function checkClient(clientUrl: string, values: DevOptions): Promise<Examination> {
  installCommittedWasm()
  const hasFeed = values.dataPath !== undefined && existsSync(join(values.dataPath, 'feed'))
  const copies = !hasFeed && values.genesisPath === undefined && values.state === 'sync' ? values.replicas : 0
  const examined = await examineClient({
    disk: { ...values, path: values.dataPath ?? tmpdir(), copies },
    clientUrl,
    clientTimeoutMs: CLIENT_TIMEOUT_MS,
    genesis: values.genesisPath === undefined ? undefined : readGenesisBlock(values.genesisPath),
    expected: readExpectedChain(values),
    checksPeerPort: false, // the replica that syncs the state reports on its source
  })
  // A master continues an existing feed under rules with which it would not create one.
  const hasStore = hasFeed && existsSync(localStorePath({ dataPath: join(values.dataPath ?? '', 'm1') }))
  const failed = examined.findings.find(
    ({ topic, status, code }) =>
      status === 'failed' &&
      !(hasFeed && topic === 'rules' && code !== 'master/foreign-client') &&
      !(hasStore && code === 'master/no-state'),
  )
  if (failed?.code === undefined) return examined
  throw new Fault(failed.code, failed.remedy ? `${failed.text}. To fix this, ${failed.remedy}` : failed.text)
}

/**
 * Returns the function that starts and supervises role processes. A role that exits during startup has
 * invalid options, directories or chain data. A restart would not help, so the whole startup fails.
 */
function childStarter(values: DevOptions, client: string, log: Logger, scope: Scope) {
  const main = fileURLToPath(new URL('../main.ts', import.meta.url))
  let isUp = false
  const members: Child[] = []
  // The scope stops children one at a time. During startup there are no requests to drain, so stop all
  // members at once.
  scope.signal.addEventListener('abort', () => {
    if (!isUp) for (const member of members) void member.stop()
  })
  return {
    start(name: string, ...args: string[]): Child {
      scope.signal.throwIfAborted()
      const started = superviseChild(
        name,
        [main, ...args, '--log-level', values.logLevel, '--log-format', values.logFormat],
        {
          log,
          // Passed in the environment, because the URL may contain an API key and other users can read
          // command lines.
          variables: () => (args[0] === 'master' || args[0] === 'dashboard' ? { DROVER_CLIENT: client } : {}),
          restart: () => isUp,
          onExit(reason, code) {
            const message = `the cluster did not start: ${name} exited (${reason}); see its error above`
            // These two have no reserved port, and their callers try the next one.
            const retries = code === 'net/port-in-use' && (name === 'gateway' || name === 'dashboard')
            return retries
              ? new Fault(code, message)
              : failScope(scope, new Fault('dev/role-failed', message))
          },
        },
      )
      scope.defer(() => started.stop())
      // The feed host and the control store stop last, because the others use them while they stop.
      if (args[1] !== 'serve') members.push(started)
      return started
    },
    /** Marks startup as complete. From then on, a process that exits is restarted. */
    markStarted(): void {
      isUp = true
    },
  }
}

function failScope(scope: Scope, fault: Fault): Fault {
  scope.spawn('child process', () => Promise.reject(fault))
  return fault
}

async function startOwnAnvil(
  values: DevOptions,
  { dir, log }: { readonly dir: string; readonly log: Logger },
  scope: Scope,
): Promise<Anvil> {
  const onExit = (reason: string): Fault =>
    failScope(scope, new Fault('dev/client-failed', `anvil exited (${reason}); restart drover dev`))
  const anvil = await startAnvil(
    { dir, genesisFile: writeGenesis(dir), blockTimeMs: values.blockTimeMs, log, onExit },
    scope,
  )
  if (values.dataPath !== undefined) anvil.enablePersistence()
  return anvil
}

/**
 * Creates and locks the data directory. Without `path`, creates a temporary one that is removed after
 * shutdown.
 */
function openDataDirectory(path: string | undefined, scope: Scope): string {
  if (path === undefined) {
    const dir = mkdtempSync(join(tmpdir(), 'drover-dev-'))
    scope.defer(() => rmSync(dir, { recursive: true, force: true }))
    return dir
  }
  const dir = resolve(path)
  try {
    makeDirectory(dir)
    scope.defer(lockDirectory(dir, { code: 'dev/locked', what: 'dev cluster' }))
  } catch (cause) {
    if (cause instanceof Fault) throw cause
    throw new Fault(
      'dev/datadir',
      `cannot write to data directory ${dir}: ${messageOf(cause)}`,
      {},
      { cause },
    )
  }
  return dir
}

/** Writes the genesis of a new dev chain unless the directory already has one, and returns its path. */
function writeGenesis(dir: string): string {
  const file = join(dir, DEV_GENESIS_FILE)
  if (!existsSync(file))
    writeFileSync(file, JSON.stringify(devGenesis(Math.floor(Date.now() / 1_000)), null, 2))
  return file
}

function printCluster({ addresses, endpoints, note, example, isServing }: DevCluster): void {
  const rows = addresses.map(([what, where]) => `  ${what.padEnd(9)}${where}`).join('\n')
  const seconds = process.uptime().toFixed(1)
  const paragraphs = [
    isStyled(process.stdout) ? styleText('dim', rows) : rows,
    isServing ? `  Ready in ${seconds} s` : `  Started in ${seconds} s, and still catching up with the chain`,
    `  JSON-RPC     ${endpoints.rpc}${note === undefined ? '' : ` (${note})`}\n  Dashboard    ${endpoints.dashboard}`,
    `  Try:  ${example}`,
    '  drover dev is running. Press Ctrl-C to stop it.',
  ]
  process.stdout.write(`\n${paragraphs.join('\n\n')}\n\n`)
}

/**
 * Waits, for at most `SERVING_MS_MAX`, until the gateway has a head and a master, and all replicas are ready. Returns
 * whether that happened.
 */
async function waitUntilServing(gateway: string, replicas: number, signal: AbortSignal): Promise<boolean> {
  for (const end = performance.now() + SERVING_MS_MAX; performance.now() < end; ) {
    const status = await fetchStatus(gateway).catch(() => undefined)
    const hasMaster = status?.masters.some(({ client }) => client !== 'unlinked')
    if (
      status?.head &&
      hasMaster &&
      status.replicas.filter(({ phase }) => phase === 'ready').length === replicas
    )
      return true
    await sleep(PROBE_EVERY_MS, undefined, { signal })
  }
  return false
}
