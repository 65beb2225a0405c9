/**
 * `rpc_modules` of the cluster. Proxies read it to learn what a backend serves. So the gateway adds a
 * namespace of the node if the caller may use one of its methods that replicas lack, and that the gateway
 * forwards.
 */
import { PASS_THROUGH, type ForwardLists } from '#ethereum/rpc/pass-through/table.ts'
import { MODULES } from '#ethereum/rpc/methods/method-table.ts'
import { type ForwardResponse, gatewayResult } from './master-request.ts'
import { forwardingError } from '#gateway/calls/policy.ts'

/**
 * Returns the replicas' namespaces (`MODULES`), plus those of the node that the caller can use. A namespace
 * is usable if one of its methods may be forwarded, by default (`PASS_THROUGH`) or because a list names it.
 *
 * @param client the node's response to `rpc_modules`
 * @param lists the lists that decide which methods are forwarded for this caller
 */
export function clusterModules(
  client: ForwardResponse | undefined,
  lists: readonly ForwardLists[],
): ForwardResponse {
  const usable = [...PASS_THROUGH.keys(), ...lists.flatMap(({ forwardMethods = [] }) => forwardMethods)]
    .filter((method) => forwardingError({ method, params: [] }, lists) === undefined)
    .map((method) => method.split('_')[0])

  const offered = Object.entries((client?.kind === 'result' && JSON.parse(client.json)) || {})
  const added = Object.fromEntries(offered.filter(([name]) => usable.includes(name)))
  return gatewayResult({ ...added, ...MODULES })
}
