/** Test fixtures: a gateway's status, and the reports of a cluster of which only that gateway responds. */
import type { GatewayReport } from '#cluster/status/gateway-report.ts'
import { statusFromReports } from '#cluster/status/model/view-model.ts'

/** Returns the status of a serving gateway at block 7. */
export function gatewayReport(more: Partial<GatewayReport> = {}): GatewayReport {
  return {
    id: 'gateway',
    service: 'serving',
    recent: { requests: 0, failed: 0 },
    upSeconds: 90,
    cluster: 'c',
    chainId: 1,
    head: { number: 7, hash: '0x7', ageSeconds: 0 },
    heads: [],
    safe: null,
    finalized: null,
    verified: null,
    requestsPerSecond: 0,
    failedInLastMinute: 0,
    leader: null,
    conditions: [],
    replicas: [],
    masters: [],
    ...more,
  }
}

/** Builds the cluster's status from the report of one gateway. */
export function statusOfGateway(gateway: GatewayReport, at = 0): ReturnType<typeof statusFromReports> {
  const own = {
    name: gateway.id,
    address: '127.0.0.1:8610',
    conditions: gateway.conditions,
    peers: [],
    members: [],
  }
  return statusFromReports({ reports: [{ ...own, role: 'gateway', gateway }], unheard: [] }, at)
}
