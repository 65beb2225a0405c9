/**
 * The part of a gateway that exists once, and runs in the main thread of its process. It follows the members'
 * statuses on links of its own, chooses the served head or takes part in the gateway group, and publishes the head
 * with its read lease in shared memory. The workers (`gateway.ts`) serve the requests.
 *
 * It handles no caller's request and waits for no worker, so no load can delay a head switch.
 */
import { createBufferPool } from '#base/lib/buffer-pool.ts'
import type { Scope } from '#base/lib/scope.ts'
import type { Link } from '#cluster/link/client.ts'
import type { GatewayMainDeps, GatewaySettings } from './deps.ts'
import { MasterSelector } from './forward/master-selector.ts'
import { GatewayGroup } from './group/gateway-group.ts'
import { readHash } from './group/read-hash.ts'
import type { HeadChooser, HeadDeps } from './head/chosen-head.ts'
import { Publisher } from './threads/publisher.ts'
import { createStandaloneHead } from './head/standalone-head.ts'
import type { MainPort, ToMain, ToWorker, WorkerPort } from './threads/worker-messages.ts'
import { createMonitoring } from './metrics.ts'
import { UsageRelay } from './rate-limit/usage-relay.ts'
import { Links } from './routing/links.ts'
import { NodeLoad } from './status/node-load.ts'
import { trackHead } from './track-head.ts'

const NONCE_BYTES = 4

export interface GatewayMain {
  /** The memory from which the workers read the head. */
  readonly memory: SharedArrayBuffer
  /** Resolves once the other gateways of the group can connect. Undefined without a group. */
  readonly joined: Promise<void> | undefined
  /** Connects a worker. Call the result when that worker has exited. */
  attach(worker: WorkerPort): () => void
}

/** Starts the main thread's part of a gateway, which runs until `scope` is closed. */
export function startGatewayMain(options: GatewaySettings, deps: GatewayMainDeps, scope: Scope): GatewayMain {
  const { id, secret } = options
  const { sharing, durableHead, transport, clock, random, log, usesGossip = false } = deps
  const { metrics, conditions } = createMonitoring({ ...deps, changed: () => publish() })

  // Create the links. They carry statuses and a few small reads, so they keep no buffers.
  const links = new Links(
    { gateway: id, secret, feeds: sharing ? 'several' : 'one' },
    { ...deps, chunks: createBufferPool(0) },
    scope,
  )
  const masters = new MasterSelector({ links, clock })

  /** For each worker, the names of the replicas that its findings keep from callers. */
  const excluded = new Map<WorkerPort, readonly string[]>()
  const excludes = ({ member }: Link): boolean =>
    member.role === 'replica' && excluded.values().some((names) => names.includes(member.name))
  const tracking = trackHead({ head: () => head, links, masters, excludes, usesGossip, clock })
  const { statuses } = tracking

  // Create what chooses the head, and the memory in which it is published.
  const load = new NodeLoad()
  const publish = (): void => publisher.publish()
  const headDeps: HeadDeps = {
    clock,
    log,
    metrics,
    conditions,
    durableHead,
    publish,
    followNode: options.followNode as HeadDeps['followNode'],
    nodes: tracking.nodes,
    requestFeedEnd: tracking.requestFeedEnd,
    load: () => load.sample(clock.nowMs()),
    giveUp: (address) => links.get(address)?.abortRequests(),
    moved: (decided) => masters.onHead(decided),
    hashAt: (address, at, number) =>
      readHash({ replica: links.get(address), masters: masters.ordered() }, at, number),
  }

  const group: GatewayGroup | undefined =
    sharing &&
    new GatewayGroup(
      { ...sharing.settings, id, secret },
      {
        ...headDeps,
        transport,
        peers: deps.peers,
        random,
        control: sharing.control,
        hardState: sharing.hardState,
        pace: () => statuses.pace,
        onUsage: (reply) => publisher.workers.forEach((worker) => worker.post(reply)),
      },
      scope,
    )
  const nonce = random.bytes(NONCE_BYTES).reduce((sum, byte) => sum * 256 + byte, 0)
  const head: HeadChooser = group ?? createStandaloneHead(nonce, headDeps)
  const publisher: Publisher = new Publisher({
    state: () => ({ ...head.state(), identity: links.identity(), conditions: conditions.all() }),
    requestLease: (arrivedMs) => head.requestLease?.(arrivedMs),
  })
  const usage = new UsageRelay(clock, (report) => group?.reportUsage(report))

  const receive = (worker: WorkerPort, message: ToMain): void => {
    switch (message.kind) {
      case 'requestLease':
        return publisher.requestLease(worker, message.arrivedMs)
      case 'slowRequest':
        return statuses.speedUp(message.waitedMs)
      case 'load':
        return load.addWork(message.workMs)
      case 'excluded':
        return void excluded.set(worker, message.names)
      case 'usage':
        return usage.add(worker, message)
    }
  }

  // Connect to the members. The first one decides the chain, for which the workers wait before they connect.
  let hasMetMember = false
  links.connect({
    ...tracking.events,
    onStatus(link, status) {
      if (!hasMetMember) publish()
      hasMetMember = true
      masters.refresh()
      tracking.events.onStatus(link, status)
    },
    onLost(link) {
      masters.refresh()
      tracking.events.onLost(link)
    },
  })
  scope.defer(() => head.close())

  return {
    memory: publisher.memory,
    joined: group?.listening,
    attach(worker) {
      publisher.workers.add(worker)
      worker.onMessage((message) => {
        if (publisher.workers.has(worker) && !scope.signal.aborted) receive(worker, message)
      })

      // The worker may have read the memory already, and would miss the changes since then.
      worker.post({ kind: 'changed' })

      return () => {
        publisher.workers.delete(worker)
        excluded.delete(worker)
        usage.remove(worker)
      }
    },
  }
}

/** Runs a callback later, after those that it was given before. */
type Inbox = (receive: () => void) => void

const inMicrotask: Inbox = (receive) => void Promise.resolve().then(receive)

/** Connects a worker that runs in the same thread as `main`, as it does in tests and simulations. */
export function connectWorker(
  main: GatewayMain,
  { toMain, toWorker }: Record<'toMain' | 'toWorker', Inbox> = { toMain: inMicrotask, toWorker: inMicrotask },
): MainPort {
  let atMain: ((message: ToMain) => void) | undefined
  let atWorker: ((message: ToWorker) => void) | undefined

  main.attach({
    post: (message) => toWorker(() => atWorker?.(message)),
    onMessage: (handle) => void (atMain = handle),
  })
  return {
    memory: main.memory,
    post: (message) => toMain(() => atMain?.(message)),
    onMessage: (handle) => void (atWorker = handle),
  }
}
