/**
 * Checker for P7 (bounded): limits the timers and connections of each process, and the gateway's in-flight
 * requests. Once the cluster is idle it also checks for leaks: no request may remain, and no connection
 * beyond those that each role needs.
 */
import { IN_FLIGHT_MAX, PRODUCTION_LIMITS } from '#sim/cluster/gateway.ts'
import type { Checker, CheckerDeps } from './checker.ts'

/**
 * Per-process limits at any time: above what a burst of requests needs, but far below what a leak would
 * reach.
 */
const TIMERS_MAX = 100
const CONNECTIONS_MAX = 60
/** Maximum number of scheduled events in the whole simulation. */
const EVENTS_MAX = 4_000
/** Maximum timers of an idle process: loop delays and deadlines. Each connection adds one for its heartbeat. */
const IDLE_TIMERS_MAX = 12
/** A local store adds the loops that watch it, fill it and check its feed. */
const LOCAL_STORE_TIMERS = 6

export function createBoundedChecker({ world, network, cluster }: CheckerDeps): Checker {
  const fail = (what: string): void => world.violate('P7', what)
  const inFlightMax = cluster.isProduction ? PRODUCTION_LIMITS.requestsInFlightMax : IN_FLIGHT_MAX
  // Each request has a connection and timers of its own.
  const scale = cluster.isProduction ? 10 : 1
  return {
    onSample() {
      for (const process of cluster.processes) {
        const timers = process.incarnation()?.timers() ?? 0
        if (timers > scale * TIMERS_MAX) fail(`${process.name} has ${timers} timers`)
        const connections = network.heldBy(process.name)
        if (connections > scale * CONNECTIONS_MAX) fail(`${process.name} has ${connections} connections`)
      }
      if (world.scheduler.pendingCount() > EVENTS_MAX)
        fail(`${world.scheduler.pendingCount()} events are scheduled`)
      const inFlight = cluster.runningGateway()?.status().inFlight ?? 0
      if (inFlight > inFlightMax) fail(`the gateway has ${inFlight} requests in flight`)
    },
    pendingWork: findLeak,
    onEnd() {
      const leak = findLeak()
      if (leak !== undefined) fail(leak)
    },
  }

  /** Describes the first connection, timer or request that an idle cluster should not have, if any. */
  function findLeak(): string | undefined {
    const masters = cluster.masters.length
    const replicas = cluster.replicas.length
    // A gateway's main thread and each of its workers have links to all members.
    const threads = 1 + cluster.gatewayWorkers
    const gateways = cluster.gateways.length * threads
    // After a lost packet, two gateways may have dialled each other in search of the coordinator.
    const peers = (network.topology.loss > 0 ? 2 : 1) * (cluster.gateways.length - 1)
    const expected = new Map<string, number>([
      ['feed', masters + replicas + 1 + cluster.masters.filter(({ local }) => local).length],
      ...cluster.gateways.map(({ name }): [string, number] => [
        name,
        threads * (replicas * cluster.streams + masters) + peers + cluster.control.members.length,
      ]),
      // Two to the node, the feed and the gateways. An attached cluster adds the
      // replicas, and a local store reads the feed.
      ...cluster.masters.map(({ process, local }): [string, number] => [
        process.name,
        3 + gateways + (cluster.isAttached ? replicas : 0) + (local ? 1 : 0),
      ]),
      ...cluster.replicas.map(({ process }): [string, number] => [
        process.name,
        1 + gateways * cluster.streams + Number(cluster.isAttached),
      ]),
    ])
    for (const [name, count] of expected) {
      const open = network.connectionsOf(name)
      if (open.length > count)
        return `${name} should have at most ${count} connections when idle, but has ${open.join(', ')}`
    }
    for (const process of cluster.processes) {
      const timers = process.incarnation()?.timers() ?? 0
      const hasStore = cluster.masters.some((master) => master.process === process && master.local)
      const heartbeats = network.connectionsOf(process.name).length
      if (timers > IDLE_TIMERS_MAX + heartbeats + (hasStore ? LOCAL_STORE_TIMERS : 0))
        return `${process.name} has ${timers} timers when idle`
    }
    const inFlight = cluster.runningGateway()?.status().inFlight ?? 0
    return inFlight === 0 ? undefined : `the gateway has ${inFlight} requests in flight when idle`
  }
}
