/** A gateway's links to the replicas and masters, and what it learns of them. `member-events.ts` keeps it current. */
import { createBufferPool } from '#base/lib/buffer-pool.ts'
import type { Scope } from '#base/lib/scope.ts'
import { CHUNK_BYTES } from '#cluster/link/codec/response.ts'
import { createPublicCondition } from '#base/telemetry/condition-table.ts'
import type { Environment, GatewaySettings } from './deps.ts'
import { MasterSelector } from './forward/master-selector.ts'
import { StandIn } from './forward/stand-in.ts'
import { Coverage } from './routing/coverage.ts'
import { EndpointSettings } from './routing/endpoint-settings.ts'
import { Links } from './routing/links.ts'
import { SilentLoad } from './routing/silent-load.ts'
import { createStatusTimestamps } from './status/status-timestamps.ts'

/** Response buffers of 32 KiB kept for reuse (16 MiB). */
const POOLED_CHUNKS_MAX = 512

export type Members = ReturnType<typeof createMembers>

/** Creates the links, which dial nobody until `followMembers` connects them. */
export function createMembers(
  { id, secret, preconfirmations }: GatewaySettings,
  deps: Environment,
  scope: Scope,
) {
  const { clock, conditions, worker, usesGossip = false } = deps
  const links = new Links(
    { gateway: id, secret, feeds: deps.sharing ? 'several' : 'one' },
    { ...deps, chunks: createBufferPool(CHUNK_BYTES, POOLED_CHUNKS_MAX), chain: worker?.chain },
    scope,
  )
  const masters = new MasterSelector({ links, clock, pendingMaster: worker?.pendingMaster, preconfirmations })
  const endpointSettings = new EndpointSettings()
  return {
    links,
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
