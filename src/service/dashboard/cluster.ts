/** How `drover dashboard` and `drover status` reach a cluster. */
import type { ClusterContext } from '#service/cluster-file/machine.ts'
import type { Runtime } from '#service/runtime/runtime.ts'
import type { ClusterDeps } from '#cluster/status/follow.ts'
import { type ExpectedMember, REPORTING_ROLES } from '#cluster/status/reports/member-report.ts'
import { createReportRequester } from '#cluster/status/reports/service.ts'
import { fetchReports } from './collect.ts'

/**
 * Lists the members from which a status report is expected, according to the cluster file, if there is one.
 */
export function expectedMembers(cluster: ClusterContext | undefined): ExpectedMember[] {
  const members: ExpectedMember[] = []
  for (const machine of cluster?.file.machines ?? []) {
    const isLocal = machine.address === cluster?.machine?.address

    for (const { role: given, address, options } of machine.processes) {
      const role = REPORTING_ROLES.find((each) => each === given)
      if (role === undefined || address === undefined) continue
      members.push({ name: options['id']?.text ?? role, role, address, isLocal })
    }
  }
  return members
}

/**
 * Returns the dependencies of `followCluster`, which periodically collects the members' status reports,
 * directly or through the gateway at `gatewayUrl`.
 */
export function clusterDeps(gatewayUrl: string, runtime: Runtime): ClusterDeps {
  return {
    clock: runtime.clock,
    log: runtime.log,
    request: createReportRequester(runtime),
    askGateway: () => fetchReports(gatewayUrl),
  }
}
