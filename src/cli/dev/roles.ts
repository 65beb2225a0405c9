/** Starts the roles of `drover dev` with options that let them find each other on one machine. */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Scope } from '#lib/scope.ts'
import { reservePort } from '#io/node/net/reserve-port.ts'
import { listenOnFreePort } from '#dev/free-port.ts'
import { startLoadBalancer } from '#dev/load-balancer.ts'
import type { Step } from './start-progress.ts'
import type { Child } from '#runtime/supervisor.ts'

/** No load balancer watches a dev cluster, and a service manager may send SIGTERM to all of its processes. */
const NO_DRAIN = ['--drain-delay=0s', '--drain-timeout=500ms']

export interface RolesPlan {
  readonly masters: number
  readonly replicas: number
  readonly trie: boolean
  readonly dir: string
  readonly gateways: number
  /** The preferred port for JSON-RPC. */
  readonly port: number
  /** Undefined when attaching to a running node, whose chain is followed from a recent block. */
  readonly genesisPath: string | undefined
  /** The masters' `--chain`. */
  readonly chain: string | undefined
  /** The masters' `--trust-rules-at`. */
  readonly trustRulesAt: number | undefined
  /** Whether replicas fetch missing state on demand and store it. */
  readonly fetchesMissingState: boolean
  /**
   * With `fetchesMissingState`, whether the first replica also syncs the node's full state. The other
   * replicas then sync from it.
   */
  readonly syncsState: boolean
  /** The nodes from which it syncs, instead of the master's. */
  readonly stateSyncEnodes: readonly string[]
  /** The masters' `--local-proving`. */
  readonly localProving: string
  /** Arguments that configure the state sync of each replica and master. */
  readonly syncArgs: readonly string[]
  readonly freeDiskBytesMin: number
  readonly masterArgs: readonly string[]
  readonly replicaArgs: readonly string[]
  readonly gatewayArgs: readonly string[]
}

export interface Starter {
  /** Starts `drover ARGS…` as a supervised process. */
  start(name: string, ...args: string[]): Child
  readonly step: Step
}

/** A running role process and its HTTP URL. */
export interface StartedRole {
  readonly id: string
  readonly url: string
  readonly child: Child
}

export interface StartedRoles {
  /** The feed's address, as passed to `--feed` or `--join`. */
  readonly feed: string
  readonly masters: readonly StartedRole[]
  readonly replicas: readonly StartedRole[]
  readonly gateways: readonly StartedRole[]
  /** The JSON-RPC port: that of the only gateway, or else of the load balancer. */
  readonly port: number
}

/** Starts the feed host, masters, replicas and gateways, and resolves when all are ready. */
export async function startRoles(
  plan: RolesPlan,
  { start, step }: Starter,
  scope: Scope,
): Promise<StartedRoles> {
  const { dir, genesisPath } = plan
  // Not in the data directory, whose path may be too long for a Unix socket.
  const sockets = mkdtempSync(join(tmpdir(), 'drover-'))
  scope.defer(() => rmSync(sockets, { recursive: true, force: true }))

  const feed = `unix:${join(sockets, 'feed')}`
  const addressOf = (name: string): string => `unix:${join(sockets, name)}`
  const member = (name: string): string[] => ['--join', feed, '--listen', addressOf(name)]
  const floor = `--min-free-disk=${plan.freeDiskBytesMin}`
  const hostArgs = ['--datadir', join(dir, 'feed'), '--listen', feed, '--metrics-port', '0', floor]
  const feedHost = start('feed host', 'feed', 'serve', ...hostArgs)
  // Several gateways share a single-member control store, which holds only their head record and is therefore temporary.
  const control = addressOf('control')
  const controlArgs = [
    '--control-id=1',
    `--control-initial-cluster=1=${control}`,
    '--control-datadir',
    join(sockets, 'c1'),
  ]
  const store = plan.gateways > 1 ? start('control store', 'control', 'serve', ...controlArgs) : undefined
  await step('feed', [feedHost.ready])
  if (store !== undefined) await step('control store', [store.ready])
  const genesis = genesisPath === undefined ? [] : ['--genesis', genesisPath]
  const chain = [...genesis, '--feed', feed]
  const trie = plan.trie ? ['--trie'] : []
  const usesStateSync = plan.fetchesMissingState && plan.syncsState
  const masters: (StartedRole & { readonly link: string })[] = []
  for (let i = 1; i <= plan.masters; i++) {
    const id = `m${i}`
    const port = String(await reservePort(scope))
    const instanceArgs = ['--id', id, '--datadir', join(dir, id), '--port', port, floor]
    const expected = plan.chain === undefined ? [] : ['--chain', plan.chain]
    if (plan.trustRulesAt !== undefined) expected.push(`--trust-rules-at=${plan.trustRulesAt}`)
    const local = usesStateSync
      ? ['--local-proving', plan.localProving, ...plan.syncArgs]
      : ['--local-proving=off']
    const child = start(
      id,
      'master',
      ...chain,
      ...(genesisPath === undefined ? [] : trie),
      ...expected,
      ...local,
      ...plan.masterArgs,
      ...instanceArgs,
      ...member(id),
    )
    masters.push({ id, link: addressOf(id), url: `http://127.0.0.1:${port}`, child })
  }
  const replicas: StartedRole[] = []
  for (let i = 1; i <= plan.replicas; i++) {
    const id = `r${i}`
    const port = String(await reservePort(scope))
    const instanceArgs = ['--id', id, '--datadir', join(dir, id), '--port', port, floor]
    // With a genesis, a replica needs the masters only to trace blocks beyond its state history.
    const stateArgs =
      plan.fetchesMissingState || genesisPath !== undefined
        ? ['--masters', masters.map((master) => master.link).join(',')]
        : []
    if (plan.fetchesMissingState) stateArgs.push(...plan.syncArgs)
    if (!usesStateSync) stateArgs.push('--state=on-demand')
    else if (i === 1)
      stateArgs.push('--state=sync', ...plan.stateSyncEnodes.map((enode) => `--state-sync-enode=${enode}`))
    const child = start(
      id,
      'replica',
      ...chain,
      ...trie,
      ...instanceArgs,
      ...member(id),
      ...stateArgs,
      ...plan.replicaArgs,
      '--rpc-threads',
      '1',
    )
    replicas.push({ id, url: `http://127.0.0.1:${port}`, child })
  }
  await step(
    'masters',
    masters.map(({ child }) => child.ready),
  )
  // Gateways come last, because they would warn about members that are still starting.
  await step(
    'replicas',
    replicas.map(({ child }) => child.ready),
  )
  const startGateway = async (id: string, port: number, ...more: string[]): Promise<StartedRole> => {
    const args = [
      '--id',
      id,
      '--port',
      String(port),
      ...member(id),
      ...NO_DRAIN,
      ...plan.gatewayArgs,
      ...more,
    ]
    const child = start(id, 'gateway', ...args)
    await child.ready
    return { id, url: `http://127.0.0.1:${port}`, child }
  }
  if (store === undefined) {
    let port = plan.port
    const only = listenOnFreePort(port, '--port', (free) => startGateway('gateway', (port = free)))
    const gateways = await step('gateway', [only])
    return { feed, masters, replicas, gateways, port }
  }
  const ports = await Promise.all(Array.from({ length: plan.gateways }, () => reservePort(scope)))
  const gateways = await step(
    'gateways',
    ports.map((port, i) =>
      startGateway(`g${i + 1}`, port, '--control', control, '--control-cache-dir', sockets),
    ),
  )
  const port = await listenOnFreePort(plan.port, '--port', (free) =>
    startLoadBalancer(free, ports, scope).then(() => free),
  )
  return { feed, masters, replicas, gateways, port }
}
