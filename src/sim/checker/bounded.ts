/**
 * P7, bounded: a process never has many timers or connections, and the gateway never has more requests under
 * way than its limit. At rest no request is left, and no connection beyond those that the roles need.
 */
import { IN_FLIGHT_MAX } from '#sim/cluster/gateway.ts'
import type { Checker, CheckerParts } from './checker.ts'

/**
 * Maximum for one process at any time: far below the size of a leak, and above the need of a burst of users.
 */
const TIMERS_MAX = 100
const CONNECTIONS_MAX = 60
/** Maximum number of scheduled events in the whole world. */
const EVENTS_MAX = 4_000
/** Timers of a process at rest: pauses of loops, deadlines of connections, heartbeats. */
const TIMERS_AT_REST_MAX = 12

export function createBoundedChecker({ world, network, cluster }: CheckerParts): Checker {
  const wrong = (what: string): void => world.violate('P7', what)
  return {
    sampled() {
      for (const process of cluster.processes) {
        const timers = process.life()?.timers() ?? 0
        if (timers > TIMERS_MAX) wrong(`${process.name} has ${timers} timers`)
        const connections = network.connectionsOf(process.name).length
        if (connections > CONNECTIONS_MAX) wrong(`${process.name} has ${connections} connections`)
      }
      if (world.scheduler.waiting() > EVENTS_MAX) wrong(`${world.scheduler.waiting()} events wait`)
      const inFlight = cluster.runningGateway()?.status().inFlight ?? 0
      if (inFlight > IN_FLIGHT_MAX) wrong(`the gateway answers ${inFlight} requests at once`)
    },
    left: leftBehind,
    ended() {
      const left = leftBehind()
      if (left !== undefined) wrong(left)
    },
  }

  /** Describes a connection, timer or request that a cluster at rest should not have. */
  function leftBehind(): string | undefined {
    const masters = cluster.masters.length
    const replicas = cluster.replicas.length
    const gateways = cluster.gateways.length
    const expected = new Map<string, number>([
      ['feed', masters + replicas + 1],
      ...cluster.gateways.map(({ name }): [string, number] => [
        name,
        replicas * cluster.streams + masters + gateways - 1,
      ]),
      // Client, feed, gateway; where the cluster is attached, witnesses and replicas too.
      ...cluster.masters.map(({ process }): [string, number] => [
        process.name,
        2 + gateways + (cluster.isAttached ? 1 + replicas : 0),
      ]),
      ...cluster.replicas.map(({ process }): [string, number] => [
        process.name,
        1 + gateways * cluster.streams + Number(cluster.isAttached),
      ]),
    ])
    for (const [name, count] of expected) {
      const open = network.connectionsOf(name)
      if (open.length > count) return `${name} needs ${count} connections at rest, and has ${open.join(', ')}`
    }
    for (const process of cluster.processes) {
      const timers = process.life()?.timers() ?? 0
      if (timers > TIMERS_AT_REST_MAX) return `${process.name} has ${timers} timers at rest`
    }
    const inFlight = cluster.runningGateway()?.status().inFlight ?? 0
    return inFlight === 0 ? undefined : `the gateway answers ${inFlight} requests at rest`
  }
}
