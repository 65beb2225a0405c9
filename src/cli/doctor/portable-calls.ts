/**
 * Runs the test calls with which a master finds out where the node's EVM agrees with Drover's (the *probe*
 * for portable calls), and reports which calls the node would still serve.
 */
import type { ClusterFile } from '#service/cluster-file/cluster-file.ts'
import { optionsIn } from '#service/cluster-file/topology.ts'
import { readKnownChains } from '#service/master/known-chains.ts'
import { environmentName } from '#service/options/parse.ts'
import type { CallProfile } from '#ethereum/chain/call-profile.ts'
import { Fault } from '#base/lib/fault.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { fetchHead } from '#master/client/fetch.ts'
import { Listing, type ReportedNode } from '#master/listing/listing.ts'
import { probeBlock } from '#master/forwarding/portable/node-checks.ts'
import type { PortableMode } from '#master/listing/policy.ts'
import type { Finding } from '#master/profile/findings.ts'
import { fetchRulesEvidence } from '#master/rules/rules-evidence.ts'
import { checkMovingCalls, type ChainRules, predictTrust, type Traffic } from './moving-calls.ts'

/** The chain that a node is on, with the config that a master would choose for it. */
interface Chain extends ChainRules {
  readonly chainId: bigint
  readonly genesis: ReportedNode['genesis']
  readonly version: string | undefined
}

/** The cluster that the node belongs to. */
export interface RunningCluster {
  readonly file: Pick<ClusterFile, 'machines' | 'document'>
  readonly fetchTraffic: () => Promise<Traffic | undefined>
}

/**
 * Returns the findings about portable calls: what the probe shows, and whether the chain is listed.
 *
 * @throws Fault master/client-error, and the errors of ExecutionClient.request
 */
export async function checkPortableCalls(
  client: ExecutionClient,
  chain: Chain,
  cluster: RunningCluster | undefined,
): Promise<Finding[]> {
  const block = await fetchHead(client)
  if (block === undefined) return []

  const { head, ownConfig, report } = await fetchRulesEvidence(client, chain.chainId)
  const traffic = await cluster?.fetchTraffic()
  const trust = predictTrust(chain, head, traffic)

  const topic = 'calls'
  const when = trust.isTrusted ? 'After an unknown fork' : 'Without trusted rules'
  const allAtNode = `${when}, the node serves every eth_call and estimate, and trace_call is refused unless --forward-methods has unboundedCalls`
  const mode = modeOf(cluster?.file)
  if (mode === 'off') return [{ topic, status: 'ok', text: `portable calls are off. ${allAtNode}` }]

  let profile: CallProfile
  try {
    profile = await probeBlock((method, params) => client.request(method, params), block)
  } catch (error) {
    if (!(error instanceof Fault)) throw error
    return [
      { topic, status: trust.isTrusted ? 'unknown' : 'limited', text: `${error.message}. ${allAtNode}` },
    ]
  }

  const listing = new Listing({ ...chain, config: chain.config.json, ownConfig, report }, readKnownChains())
  const isEnabled = mode === 'on' || (!trust.isTrusted && listing.objection(head) === undefined)
  const text = describeProbe(profile, { isTrusted: trust.isTrusted, isEnabled })

  // If the probe does not confirm SLOAD, every call that reads storage goes to the node.
  const isLimited = !trust.isTrusted && profile.unconfirmed.includes('SLOAD')
  const probed: Finding = { topic, status: isLimited ? 'limited' : 'ok', text }
  if (mode === 'on') return [probed]

  const moving = checkMovingCalls({ listing, head, trust }, traffic)
  return moving === undefined ? [probed] : [probed, moving]
}

/** Returns the masters' value of `--portable-calls`. Where they differ, the one that serves least applies. */
function modeOf(file: RunningCluster['file'] | undefined): PortableMode {
  const flag = 'portable-calls'
  const masters = file?.machines.flatMap(({ processes }) => processes.filter(({ role }) => role === 'master'))
  const tables = masters?.length
    ? masters.map(({ options }) => options)
    : [file && optionsIn(file.document, 'master')]

  const modes = tables.map((options) => process.env[environmentName(flag)] ?? options?.[flag]?.text ?? 'auto')
  return (['off', 'auto'] as const).find((mode) => modes.some((one) => one.toLowerCase() === mode)) ?? 'on'
}

/**
 * Describes a successful probe. What the node keeps is listed only if that matters now, and only as far as it is
 * particular to this node.
 */
export function describeProbe(
  profile: CallProfile,
  { isTrusted, isEnabled }: Record<'isTrusted' | 'isEnabled', boolean>,
): string {
  const methods = profile.hasEstimates ? 'eth_call and eth_estimateGas' : 'eth_call'
  const served = `replicas serve most of ${methods}${isEnabled ? '' : ' if --portable-calls is on'}`
  if (isTrusted) return `the probe of the node's EVM succeeds. After an unknown fork, ${served}`

  const kept = keptCalls(profile)
  const exceptions = kept.length > 0 ? `. The node keeps calls that ${kept.join('; ')}` : ''
  return `the probe of the node's EVM succeeds. Without trusted rules, ${served}${exceptions}. For traces, see docs/reference/chains.md#traces-without-a-rule-set`
}

/**
 * Lists the calls that this node must serve, besides those that no replica serves without rules. Each entry completes
 * the phrase "calls that …".
 */
function keptCalls({ block, unconfirmed, environment }: CallProfile): string[] {
  // `unconfirmed` mixes opcodes (upper case), addresses of precompiles, and other features (lower case).
  const opcodes = new Set(unconfirmed.filter((name) => /^[A-Z]/.test(name)))

  // If NUMBER returns another chain's block number, BLOCKHASH refers to that chain too, whose hashes replicas
  // do not have.
  if (Number(environment.NUMBER) !== block.number) opcodes.add('BLOCKHASH')
  const precompiles = unconfirmed.filter((name) => name.startsWith('0x'))

  const kept: string[] = []
  if (opcodes.size > 0) kept.push(`run ${[...opcodes].join(', ')}`)
  if (precompiles.length > 0) kept.push(`use the precompiles ${precompiles.join(', ')}`)
  if (unconfirmed.includes('value')) kept.push('move value')
  if (unconfirmed.includes('halts')) kept.push('have a subcall that halts')
  if (unconfirmed.some((name) => name.endsWith('Gas'))) kept.push('have a gas limit or read their gas')
  return kept
}
