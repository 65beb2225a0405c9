/** Probes the node's head as a master does for portable calls, and reports which calls that leaves at the node. */
import type { ClusterFile } from '#service/cluster-file/cluster-file.ts'
import { Fault } from '#base/lib/fault.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { fetchHead } from '#master/client/fetch.ts'
import { probeBlock } from '#master/forwarding/portable-calls.ts'
import type { Finding } from '#master/profile/findings.ts'

/** @param areRulesTrusted if so, the finding only matters after a fork that this release does not know */
export async function checkPortableCalls(
  client: ExecutionClient,
  areRulesTrusted: boolean,
  file?: Pick<ClusterFile, 'machines'>,
): Promise<Finding[]> {
  const head = await fetchHead(client)
  if (head === undefined) return []
  const [topic, when] = ['calls', areRulesTrusted ? 'After an unknown fork' : 'Without trusted rules']
  const processes = file?.machines.flatMap((machine) => machine.processes) ?? []
  if (processes.some(({ options }) => options['portable-calls']?.text === 'off'))
    return [{ topic, status: 'ok', text: `portable calls are off. ${when}, the node serves every eth_call` }]
  try {
    const { unconfirmed, environment } = await probeBlock(
      (params) => client.request('eth_call', params),
      head,
    )
    const hasOtherHashes = Number(environment.NUMBER) !== head.number
    const opcodes = new Set([
      ...unconfirmed.filter((name) => /^[A-Z]/.test(name)),
      ...(hasOtherHashes ? ['BLOCKHASH'] : []),
    ])
    const precompiles = unconfirmed.filter((name) => name.startsWith('0x'))
    const left = [
      'are the first with their function or sender',
      'have value, fees or overrides',
      "reach the chain's own native contracts",
      ...(opcodes.size > 0 ? [`run ${[...opcodes].join(', ')}`] : []),
      ...(precompiles.length > 0 ? [`use the precompiles ${precompiles.join(', ')}`] : []),
      ...(unconfirmed.some((name) => name.endsWith('Gas')) ? ['have a gas limit or read their gas'] : []),
    ]
    const text = `the probe of the node's EVM succeeds. ${when}, replicas serve eth_call. The node keeps the calls that ${left.join(', those that ')}`
    return [{ topic, status: areRulesTrusted || !opcodes.has('SLOAD') ? 'ok' : 'limited', text }]
  } catch (error) {
    if (!(error instanceof Fault)) throw error
    return [
      {
        topic,
        status: areRulesTrusted ? 'unknown' : 'limited',
        text: `${error.message}. ${when}, the node serves every eth_call`,
      },
    ]
  }
}
