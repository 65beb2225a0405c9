/**
 * A worker's links to the replicas and masters, and the state that it derives from their periodic status
 * messages. `member-events.ts` keeps that state current.
 */
import { demoted } from '#base/io/logger.ts'
import { createBufferPool } from '#base/lib/buffer-pool.ts'
import type { Scope } from '#base/lib/scope.ts'
import { createPublicCondition } from '#base/telemetry/condition-table.ts'
import type { Environment, GatewaySettings } from './deps.ts'
import { MasterSelector } from './forward/master-selector.ts'
import { StandIn } from './forward/stand-in.ts'
import { isInGroup } from './threads/worker-messages.ts'
import { Coverage } from './routing/coverage.ts'
import { EndpointSettings } from './routing/endpoint-settings.ts'
import { type Identity, Links } from './routing/links.ts'
import { SilentLoad } from './routing/silent-load.ts'
import { createStatusTimestamps } from './status/status-timestamps.ts'

/** The size of the response buffers that are kept for reuse. */
const POOLED_BYTES_MAX = 16 * 1024 * 1024

export type Members = ReturnType<typeof createMembers>

/**
 * Creates the links and the parts that track the members. Among those, `coverage` detects calls that no
 * member can serve, `silentLoad` tells busy replicas from stalled ones, and `endpointSettings` has the
 * strictest limits that the replicas report. No connection is opened until `followMembers` (member-events.ts)
 * is called.
 */
export function createMembers(
  { id, secret, preconfirmations }: GatewaySettings,
  deps: Environment,
  scope: Scope,
) {
  const { clock, conditions, worker, log, usesGossip = false } = deps

  // The main thread has links to the same members. It chooses the chain, logs, and fills the table of peers.
  const identity = Promise.withResolvers<Identity>()
  const links = new Links(
    { gateway: id, secret, feeds: deps.main && isInGroup(deps.main) ? 'several' : 'one' },
    {
      ...deps,
      log: demoted(log),
      peers: undefined,
      chunks: createBufferPool(POOLED_BYTES_MAX),
      identity: identity.promise,
    },
    scope,
  )
  const masters = new MasterSelector({ links, clock, pendingMaster: worker?.pendingMaster, preconfirmations })
  const endpointSettings = new EndpointSettings()

  return {
    links,
    /** Lets the links connect to the members of this chain. */
    admit: identity.resolve,
    masters,
    standIn: new StandIn(masters, () => usesGossip || links.members('replica').length > 0, clock),
    silentLoad: new SilentLoad(clock),
    coverage: new Coverage({ links, clock, conditions, usesGossip }),
    endpointSettings,
    settings: endpointSettings.now,
    times: createStatusTimestamps(clock),
    publicCondition: createPublicCondition(),
  }
}
