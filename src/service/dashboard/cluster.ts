/** How `drover dashboard` and `drover status` reach a cluster. */
import type { ClusterContext } from '#service/cluster-file/machine.ts'
import type { Runtime } from '#service/runtime/runtime.ts'
import type { ClusterDeps } from '#cluster/status/follow.ts'
import { type ExpectedMember, REPORTING_ROLES } from '#cluster/status/reports/member-report.ts'
import { createReportRequester } from '#cluster/status/reports/service.ts'
import { fetchReports } from './collect.ts'

/** Lists the members that a cluster file describes. */
export function expectedMembers(cluster: ClusterContext | undefined): ExpectedMember[] {
  return (cluster?.file.machines ?? []).flatMap((machine) =>
    machine.processes.flatMap(({ role: given, address, options }) => {
      const role = REPORTING_ROLES.find((each) => each === given)
      return role === undefined || address === undefined
        ? []
        : {
            name: options['id']?.text ?? role,
            role,
            address,
            isLocal: machine.address === cluster?.machine?.address,
          }
    }),
  )
}

/** Returns the dependencies of `followCluster`. */
export function clusterDeps(gatewayUrl: string, runtime: Runtime): ClusterDeps {
  return { ...runtime, request: createReportRequester(runtime), askGateway: () => fetchReports(gatewayUrl) }
}
