/**
 * Obtains the status reports of all members for `drover status`, from the members themselves or from a
 * gateway.
 */
import { resolveHost } from '#service/cluster-file/machine.ts'
import { listNames } from '#cluster/status/problems.ts'
import { httpRequest } from '#service/runtime/ports/http-request.ts'
import { resolveSecret, type SecretSettings } from '#service/runtime/credentials/secret.ts'
import { type TlsSettings, transportFor } from '#service/runtime/credentials/tls.ts'
import { COLLECT_TIMEOUT_MS, collectReports, hostOf } from '#cluster/status/reports/collect.ts'
import { type ClusterReports, parseClusterReports } from '#cluster/status/reports/member-report.ts'
import { createReportRequester } from '#cluster/status/reports/service.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import { Fault } from '#base/lib/fault.ts'
import { noGateway } from './gateway-status.ts'

/** Time that a gateway gets to collect the reports and send them. */
const GATEWAY_TIMEOUT_MS = COLLECT_TIMEOUT_MS + 1_500

/**
 * Collects the reports of the members at `seeds`, and of every member that those know. Without seeds, it
 * fetches the reports that the gateway collects.
 *
 * @throws Fault status/no-gateway, status/no-member, status/no-dns
 */
export async function obtainReports(
  { seeds, gatewayUrl }: { readonly seeds: readonly string[]; readonly gatewayUrl: string },
  settings: SecretSettings & TlsSettings,
): Promise<ClusterReports> {
  if (seeds.length === 0) return fetchReports(gatewayUrl)

  const clock = createClock()
  const deps = {
    clock,
    random: createRandom(),
    transport: transportFor(settings),
    secret: resolveSecret(settings),
  }

  const collected = await collectReports({ seeds }, { clock, request: createReportRequester(deps) })
  if (collected.reports.length > 0) return collected
  throw await noMemberFault(seeds, collected)
}

/** Returns the error to report when no member has responded, with advice on the likeliest cause. */
export async function noMemberFault(
  seeds: readonly string[],
  { unheard: unreachable }: ClusterReports,
  resolve = resolveHost,
): Promise<Fault> {
  const hosts = [...new Set(seeds.map(hostOf))]
  const found = await Promise.all(hosts.map((host) => resolve(host.replaceAll(/[[\]]/g, ''))))
  if (found.every(({ length }) => length === 0))
    return new Fault(
      'status/no-dns',
      `DNS does not resolve ${listNames(hosts)}, so the cluster's state is unknown. Check the DNS server and those names, or name a gateway's IP address with --gateway`,
    )

  // If nothing came back at all, the secret and the certificates cannot be the cause.
  const isSilent = unreachable.every(({ failures }) => /no response|no route/.test(failures[0]?.error ?? ''))
  const suspects = isSilent ? 'network and firewall' : 'network, secret and certificates'
  const advice = unreachable.every(({ isRefused }) => isRefused)
    ? 'Check that the cluster is running'
    : `The cluster's state is unknown. Check this machine's ${suspects} first, and then that the cluster is running`

  const [first] = unreachable
  const where = seeds.length > 1 ? ` at any of ${seeds.length} addresses` : ''
  return new Fault(
    'status/no-member',
    `no member responded${where}; ${first?.address}: ${first?.failures[0]?.error}. ${advice}`,
  )
}

/** Fetches the reports that the gateway at `url` collects. @throws Fault status/no-gateway */
export async function fetchReports(url: string): Promise<ClusterReports> {
  try {
    const { status, text } = await httpRequest(new URL('/status/cluster', url), {
      timeoutMs: GATEWAY_TIMEOUT_MS,
    })
    if (status !== 200) throw new Error(`HTTP ${status}`)
    return parseClusterReports(text)
  } catch (cause) {
    throw noGateway(url, cause)
  }
}
