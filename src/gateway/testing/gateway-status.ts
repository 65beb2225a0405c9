/** Test fixture: the `/status` of a gateway whose cluster has no blocks yet. */
import type { GatewayStatus } from '#gateway/status/status.ts'

export function gatewayStatus(members: Pick<GatewayStatus, 'replicas' | 'masters'>): GatewayStatus {
  return {
    id: 'gateway',
    service: 'serving',
    recent: { requests: 0, failed: 0 },
    recordVersion: 3,
    upSeconds: 9,
    cluster: 'c',
    chainId: 1,
    generation: 1,
    head: null,
    safe: null,
    finalized: null,
    verified: null,
    heads: [],
    requests: 0,
    inFlight: 0,
    requestsPerSecond: 0,
    failedInLastMinute: 0,
    pendingTransactions: 0,
    conditions: [],
    leader: null,
    ...members,
  }
}
