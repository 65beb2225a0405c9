/**
 * Measures what replayed traffic costs the node, from the CPU time of its process. The node's other work is
 * measured after the replay, and subtracted. Wherever that cannot give a true figure, the result says why.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { findListenerPid, holdsFileLock, processName } from '#base/io/node/process/listener.ts'
import { processUsage } from '#base/io/node/process/usage.ts'

/** With less CPU time, the import of one block could be most of it. */
const CPU_SECONDS_MIN = 1
/** Other work is measured for as long as the replay took, but at most for two blocks of mainnet. */
const IDLE_MS_MAX = 24_000
/** The largest share of the traffic, by the node's time, that the gateway may have forwarded too. */
const FORWARDED_SHARE_MAX = 0.25

/** The cores that the node's process needs to serve all of the traffic itself, or why that is unknown. */
export type NodeCost =
  | { readonly kind: 'measured'; readonly rate: number; readonly cores: number; readonly process: string }
  | { readonly kind: 'unknown'; readonly reason: string }

export interface Replay {
  readonly requests: number
  /** The requests per second for which cores are forecast. */
  readonly rate: number
  /** The share of the node's response time that went to calls which the gateway has also sent to a node. */
  readonly forwardedShare: number
}

/** The CPU time that the node has used in a period, and the period's length. */
interface Period {
  readonly cpuSeconds: number
  readonly seconds: number
}

/** Starts to measure the node at `url`. Call the returned function when the replay has ended. */
export function watchNode(url: string): (replay: Replay) => Promise<NodeCost> {
  const pid = findListenerPid(url)
  if (pid === undefined)
    return async () =>
      unknown("run drover compare on the node's machine, as its user and outside a container")

  // Every node locks its database, and a proxy or a tunnel in front of it locks nothing.
  const process = processName(pid)
  if (!holdsFileLock(pid))
    return async () => unknown(`${process} listens at --client, but has no database open and may be a proxy`)

  const endReplay = startPeriod(pid)
  return async (replay) => {
    const busy = endReplay()
    if (busy === undefined) return unknown('the node has stopped')
    const obstacle = whyUnmeasurable(replay, busy)
    if (obstacle !== undefined) return unknown(obstacle)

    const endIdle = startPeriod(pid)
    await waitIdle(busy.seconds)
    const idle = endIdle()
    return idle ? nodeCostOf(replay, { process, busy, idle }) : unknown('the node has stopped')
  }
}

/** Waits while the work that a process does without the replay is measured. */
export function waitIdle(replaySeconds: number): Promise<void> {
  return sleep(Math.min(IDLE_MS_MAX, 1_000 * replaySeconds))
}

/** Scales the CPU time that the replay has added to the node's other work. */
export function nodeCostOf(
  replay: Replay,
  { process, busy, idle }: { readonly process: string; readonly busy: Period; readonly idle: Period },
): NodeCost {
  const obstacle = whyUnmeasurable(replay, busy)
  if (obstacle !== undefined) return unknown(obstacle)

  const otherSeconds = (idle.cpuSeconds / idle.seconds) * busy.seconds
  if (otherSeconds > busy.cpuSeconds / 2)
    return unknown('most of its CPU time went to other work, so raise --concurrency or use a quieter node')

  // The node has served a forwarded call twice: for this command, and for the gateway.
  const { requests, rate, forwardedShare } = replay
  const cpuSeconds = (busy.cpuSeconds - otherSeconds) / (1 + forwardedShare)
  return { kind: 'measured', rate, cores: (cpuSeconds * rate) / requests, process }
}

function whyUnmeasurable({ forwardedShare }: Replay, { cpuSeconds }: Period): string | undefined {
  if (forwardedShare > FORWARDED_SHARE_MAX) return 'the gateway has sent much of the same traffic to a node'
  return cpuSeconds < CPU_SECONDS_MIN ? 'replay more requests' : undefined
}

/** Returns a function that ends the period. It returns undefined if the process has exited. */
function startPeriod(pid: number): () => Period | undefined {
  const startMs = performance.now()
  const before = processUsage(pid)
  return () => {
    const after = processUsage(pid)
    const seconds = (performance.now() - startMs) / 1_000
    return before && after && { cpuSeconds: after.cpuSeconds - before.cpuSeconds, seconds }
  }
}

function unknown(reason: string): NodeCost {
  return { kind: 'unknown', reason }
}
