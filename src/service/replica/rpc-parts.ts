/**
 * Starts the replica's part in each RPC thread (`rpc-role.ts`), and passes it its share of the connections to both
 * ports. Each part is one *stream* of the link to a gateway.
 */
import { type NoMethods, unlessClosed } from '#base/io/channel.ts'
import { createThreadChannel, type ThreadChannel } from '#base/io/node/net/thread-channel.ts'
import { Fault } from '#base/lib/fault.ts'
import { RestartPolicy } from '#base/lib/restart-policy.ts'
import { PORT_OF, type ServiceName } from '#cluster/net/handshake-machine.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'
import type { DamageAlarm } from '#service/repair/damage-alarm.ts'
import type { ProcessPort } from '#service/runtime/ports/port.ts'
import type { Runtime } from '#service/runtime/runtime.ts'
import { THREAD_RESTART } from '#service/runtime/threads/thread-slot.ts'
import { loadAddon } from '#service/runtime/wasm.ts'
import { type RolePart, startParts } from '#service/serving/role.ts'
import type { RoleThreads } from '#service/serving/rpc-threads.ts'
import { createConnectionCount, type SharedPorts } from '#service/serving/shared-ports.ts'
import type { ReplicaPartMethods, ReplicaSetup } from './rpc-role.ts'

/**
 * Grace period for idle connections during a drain. A request may already be in flight on one; it is still
 * served, and the response closes the connection.
 */
const DRAIN_IDLE_MS = 1_000
/** How long a draining replica may take to finish its requests. */
const DRAIN_TIMEOUT_MS = 10_000

export interface RpcPartsOptions {
  readonly rpcThreads: RoleThreads
  /** The listener of the JSON-RPC port, and its number. */
  readonly ports: SharedPorts
  readonly httpPort: number
  /** The port for gateways and other members. */
  readonly internalPort: ProcessPort
  readonly damageAlarm: DamageAlarm | undefined
}

export interface RpcParts {
  /** Stops accepting requests, from gateways at once and from other callers after `noticeMs`, and finishes the open ones. */
  drain(noticeMs: number): Promise<void>
}

type Part = RolePart<NoMethods, ReplicaPartMethods>

/**
 * Starts the parts, and resolves once all of them serve. They stop with the scope, which fails if their threads keep
 * failing.
 *
 * @param connect creates a part's ports to the replica's other threads
 */
export async function startRpcParts(
  { rpcThreads, ports, httpPort, internalPort, damageAlarm }: RpcPartsOptions,
  connect: (closed: Promise<void>) => Omit<ReplicaSetup, 'link' | 'sockets' | 'connections' | 'damageAlarm'>,
  { clock, scope }: Pick<Runtime, 'clock' | 'scope'>,
): Promise<RpcParts> {
  const { address, localAddress } = internalPort
  /** The parts that serve, by their thread's index. */
  const serving = new Map<number, Part & { readonly sockets: ThreadChannel }>()
  const restarts = new RestartPolicy(THREAD_RESTART)
  let isDraining = false

  // Hand each incoming link connection to the RPC thread that it names. If that thread cannot take the socket, this
  // thread responds that the service is unavailable.
  internalPort.divert((arrival) => {
    const isLink = PORT_OF[arrival.service as ServiceName] === 'link'
    return isLink && serving.get(arrival.thread)?.sockets.send(arrival) === true
  })

  const onPart = (part: Part): ReplicaSetup => {
    const { index, channel, started, closed } = part
    const sockets = createThreadChannel(loadAddon())
    const connections = createConnectionCount()
    const link = { address, localAddress, slot: index, streams: rpcThreads.count }

    void started.then(() => {
      restarts.started(clock.nowMs())
      if (isDraining) void unlessClosed(channel.request('drain', undefined))
      serving.set(index, { ...part, sockets })
      ports.add({ channel, connections }, closed)
    })
    void closed.then(() => {
      if (serving.get(index)?.channel === channel) serving.delete(index)
      sockets.close()
      scope.spawn('serve requests', async () => countFailure(restarts, clock.nowMs()))
    })

    const connected = connect(closed)
    const options = { ...connected.options, port: httpPort }
    return { ...connected, options, link, sockets: sockets.end, connections, damageAlarm }
  }
  await startParts(rpcThreads, onPart, scope)

  return {
    async drain(noticeMs) {
      isDraining = true
      const channels = () => [...serving.values()].map(({ channel }) => channel)
      const served = channels().map((channel) => unlessClosed(channel.request('drain', undefined)))
      await clock.sleep(noticeMs)
      await ports.close()

      const grace = { graceMs: DRAIN_TIMEOUT_MS, idleGraceMs: DRAIN_IDLE_MS }
      const closed = channels().map((channel) => unlessClosed(channel.request('closeListener', grace)))
      const timeout = Promise.withResolvers<void>()
      const timer = clock.after(DRAIN_TIMEOUT_MS, timeout.resolve)
      await Promise.race([Promise.all([...served, ...closed]), timeout.promise])
      timer.cancel()
    },
  }
}

/** Counts the end of a part. @throws Fault thread/failed if too many have ended in a row */
function countFailure(restarts: RestartPolicy, nowMs: number): void {
  const { failures } = restarts.failed(nowMs)
  if (failures > replicaRpcLimits.threadRestartsMax.value)
    throw new Fault('thread/failed', `${failures} RPC threads failed in a row; the log has their errors`)
}
