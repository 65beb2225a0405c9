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

/**
 * The requests whose cost at the node no replica can bound without the chain's rules. Gateways forward them
 * to the node only with `--forward-methods unboundedCalls`.
 */
const REFUSED = [
  'the trace of a call that the node keeps, that has txIndex, or that exceeds 8 MiB',
  'struct logs if the node does not limit their size, as with reth',
  'vmTrace, debug_traceBlock, debug_traceCallMany, trace_rawTransaction and traces of pending transactions',
  'eth_simulateV1 with overrides of code or storage at a reserved address, or with moved precompiles',
  'unusually large requests, such as trace_filter over more than 100 blocks',
]
const REFUSED_TRACES = `It also serves the traces and simulations that it offers. Only the following need --forward-methods unboundedCalls (docs/reference/chains.md#traces-without-a-rule-set): ${REFUSED.join('; ')}`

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
  const allAtNode = `${when}, the node serves every eth_call and estimate, and most traces of calls are refused unless --forward-methods has unboundedCalls`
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
  const served = `${profile.hasEstimates ? 'eth_call and eth_estimateGas' : 'eth_call'}${isEnabled ? '' : ' if --portable-calls is on'}`
  const kept = `${profile.hasEstimates ? '' : 'all estimates, and '}calls that: ${keptCalls(profile).join('; ')} (docs/internals/portable-calls.md#the-guard has all conditions)`
  const text = `the probe of the node's EVM succeeds. ${when}, replicas serve ${served}. The node keeps ${kept}. ${REFUSED_TRACES}`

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
 * Lists the calls that the node must serve under this profile. Each entry completes the phrase "calls that
 * …".
 */
function keptCalls({ block, unconfirmed, environment }: CallProfile): string[] {
  // `unconfirmed` mixes opcodes (upper case), addresses of precompiles, and other features (lower case).
  const opcodes = new Set(unconfirmed.filter((name) => /^[A-Z]/.test(name)))

  // If NUMBER returns another chain's block number, BLOCKHASH refers to that chain too, whose hashes replicas
  // do not have.
  if (Number(environment.NUMBER) !== block.number) opcodes.add('BLOCKHASH')
  const precompiles = unconfirmed.filter((name) => name.startsWith('0x'))

  const kept = [
    'are at the pending block',
    'lack funds, or end in a halt such as out of gas',
    'send input to an account without code',
    "reach the chain's own precompiles or native contracts",
    'have block overrides, blobs or authorizations',
  ]

  if (opcodes.size > 0) kept.push(`run ${[...opcodes].join(', ')}`)
  if (precompiles.length > 0) kept.push(`use the precompiles ${precompiles.join(', ')}`)
  if (unconfirmed.includes('value')) kept.push('move value')
  if (unconfirmed.includes('halts')) kept.push('have a subcall that halts')
  if (unconfirmed.some((name) => name.endsWith('Gas'))) kept.push('have a gas limit or read their gas')
  return kept
}
