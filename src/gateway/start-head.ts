/** Starts a worker's view of the served head, and its exchange with the gateway's main thread (`main.ts`). */
import { Listeners } from '#base/lib/listeners.ts'
import type { Scope } from '#base/lib/scope.ts'
import type { DecidedHead } from '#ethereum/chain/block/decided-head.ts'
import type { HeadMove } from '#ethereum/chain/block/head-move.ts'
import type { Environment, GatewaySettings } from './deps.ts'
import type { HeadDeps } from './head/chosen-head.ts'
import { WorkerHead } from './threads/worker-head.ts'
import type { MainPort } from './threads/worker-messages.ts'
import type { Members } from './members.ts'
import { type GroupLimits, REPORT_INTERVAL_MS } from './rate-limit/group-limits.ts'
import type { Findings } from './self-check/findings.ts'
import { NodeLoad } from './status/node-load.ts'
import { type HeadTracking, trackHead } from './track-head.ts'

/** The shortest time between two messages to the main thread about the load, or about slow requests. */
const MESSAGE_INTERVAL_MS = 100

interface Deps extends Environment {
  readonly main: MainPort
  readonly members: Members
  /** Returns the findings of the self-check, which is created after the head. */
  readonly findings: () => Findings | undefined
}

/**
 * Creates the head. The returned `newHeads` reports each served head, and `feedMoves` the blocks that each head on
 * the served feed removes and adds. `load` collects what the calls would cost a node if it had to serve them. Call
 * `follow` once the listeners have been added, and pass the links' events to `events`.
 */
export function startHead(options: GatewaySettings, deps: Deps, scope: Scope) {
  const { main, findings, clock, usesGossip = false } = deps
  const { links, masters, standIn, silentLoad, admit } = deps.members

  const newHeads = new Listeners<DecidedHead>()
  const feedMoves = new Listeners<HeadMove>()
  const load = new NodeLoad()

  const tracking = trackHead({
    head: () => head,
    links,
    masters,
    excludes: (link) => findings()?.excludes(link) === true,
    usesGossip,
    clock,
  })
  const head: WorkerHead = new WorkerHead({
    ...deps,
    followNode: options.followNode as HeadDeps['followNode'],
    nodes: tracking.nodes,
    requestFeedEnd: tracking.requestFeedEnd,
    giveUp: (address) => silentLoad.abandon(links.get(address)),
    hasStandIn: () => standIn.isAvailable() || (deps.outside?.upstream.length ?? 0) > 0,
    learn: feedMoves.notify,
    moved: newHeads.notify,
  })
  scope.defer(() => head.close())

  let limits: GroupLimits | undefined
  const readMemory = (): void => {
    head.changed()
    const identity = head.identity()
    if (identity !== undefined) admit(identity)
  }

  return {
    head,
    load,
    newHeads,
    feedMoves,
    events: withReportsToMain(tracking.events, { ...deps, load }),
    /** Reads the current head, and follows its changes from now on. */
    follow(): void {
      main.onMessage((message) => {
        if (scope.signal.aborted) return
        if (message.kind === 'changed') readMemory()
        else limits?.receive(message)
      })
      readMemory()
    },
    /** Starts to report the usage of API keys to the group's coordinator, if there is a group. */
    shareLimits(shared: GroupLimits): void {
      if (head.group === undefined) return

      limits = shared
      scope.spawn('report the usage of API keys', async (signal) => {
        for (;;) {
          main.post(shared.report())
          await clock.sleep(REPORT_INTERVAL_MS, signal)
        }
      })
    },
  }
}

/**
 * Extends the handlers of the links' events, so that the main thread learns what only a worker sees: its load, its
 * slow requests, and the replicas that it excludes. An idle worker sends nothing.
 */
function withReportsToMain(
  events: HeadTracking['events'],
  { main, load, findings, clock }: Deps & { readonly load: NodeLoad },
): HeadTracking['events'] {
  const sentMs = { load: -Infinity, slowRequest: -Infinity }
  const isDue = (kind: keyof typeof sentMs): boolean => {
    const nowMs = clock.nowMs()
    if (nowMs < sentMs[kind] + MESSAGE_INTERVAL_MS) return false

    sentMs[kind] = nowMs
    return true
  }
  let excluded: readonly string[] = []

  return {
    ...events,
    onWaiting(waitedMs) {
      events.onWaiting(waitedMs)
      if (isDue('slowRequest')) main.post({ kind: 'slowRequest', waitedMs })
    },
    onStatus(link, status) {
      events.onStatus(link, status)

      const workMs = isDue('load') ? load.takeWork() : 0
      if (workMs > 0) main.post({ kind: 'load', workMs })

      const names = findings()?.excluded() ?? []
      if (names.join() !== excluded.join()) main.post({ kind: 'excluded', names })
      excluded = names
    },
  }
}
