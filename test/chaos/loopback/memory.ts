import { setTimeout as sleep } from 'node:timers/promises'
import { rpcCall, result } from '#test/support/json-rpc.ts'
import { waitFor } from '#test/support/wait.ts'
import { startFlood } from './flood.ts'
import type { LoopbackFault } from './rig.ts'
import { type MemoryCgroup, openMemoryCgroup } from '#test/chaos/memory-cgroup.ts'
import { UNCACHED } from '#test/support/cluster.ts'
import { sized } from '#test/support/size.ts'

const MB = 1_000_000
const CODE_ADDRESS = '0xc0c0c0c0c0c0c0c0c0c0c0c0c0c0c0c0c0c0c0c0'
const CODE_BYTES = 24_576
const CALLS = 100
const RECOVERY_MS = 10_000
const CALLERS = 20
/** Together they ask for about 1.5 GB at once. */
const CONNECTIONS_EACH = 16

export const largeResponses: LoopbackFault = {
  setup: { ...UNCACHED, alloc: { [CODE_ADDRESS]: { balance: '0x0', code: `0x${'5b'.repeat(CODE_BYTES)}` } } },
  blockMs: 500,
  async inject({ chain, ends, log }) {
    const { replicas, gateway } = chain.cluster
    const violations: string[] = []
    for (const { name, bytes, url, process } of [
      { name: 'replica', bytes: 512 * MB, ...(replicas[0] ?? gateway) },
      { name: 'gateway', bytes: 256 * MB, ...gateway },
    ]) {
      const group = openMemoryCgroup(name, bytes)
      ends.defer(() => process.stop().then(() => group.remove()))
      await process.stop()
      await process.inCgroup(group.procs).start()
      await waitFor(
        `the ${name} to be ready`,
        RECOVERY_MS,
        async () => (await fetch(`${url}/ready`)).ok || undefined,
      )
      violations.push(...(await flood({ name, url, group }, log)))
    }
    return violations
  },
}

async function flood(
  it: { name: string; url: string; group: MemoryCgroup },
  log: (line: string) => void,
): Promise<string[]> {
  const violations: string[] = []
  const calls = Array.from({ length: CALLS }, (_, id) => ({
    jsonrpc: '2.0',
    id,
    method: 'eth_getCode',
    params: [CODE_ADDRESS, 'latest'],
  }))
  const flooding = startFlood({
    port: Number(new URL(it.url).port),
    body: JSON.stringify(calls),
    clients: CALLERS,
    connectionsEach: CONNECTIONS_EACH,
  })
  await sleep(sized(10_000, 120_000))
  await flooding.stop()
  const { offered, answered, timedOut, served, lost, wrong } = flooding.counts
  const violate = (what: string): number => violations.push(`${it.name}: ${what}`)
  if (it.group.kills() > 0) violate(`the kernel killed ${it.group.kills()} processes`)
  for (const one of new Set(wrong)) violate(`neither a valid response nor a timeout: ${one}`)
  if (answered === 0) violate('no request succeeded')
  if (served.size < Math.min(CALLERS, answered / 4))
    violate(`${answered} responses went to only ${served.size} of ${CALLERS} callers`)
  const left = performance.now()
  try {
    await waitFor(`the ${it.name} to recover`, RECOVERY_MS, async () => {
      const { result: number } = await rpcCall(it.url, 'eth_blockNumber', [])
      const page = await (await fetch(`${it.url}/metrics`)).text()
      return number !== undefined && /drover_memory_pressure 0/.test(page) ? true : undefined
    })
    const code = await result(it.url, 'eth_getCode', [CODE_ADDRESS, 'latest'])
    if (typeof code !== 'string' || code.length !== 2 + 2 * CODE_BYTES)
      violate("the contract's code has changed")
  } catch (error) {
    violate(String(error))
  }
  const recoveryMs = Math.round(performance.now() - left)
  log(
    `${it.name}: ${JSON.stringify({ offered, answered, timedOut, lost, peakBytes: it.group.peakBytes(), recoveryMs })}`,
  )
  return violations
}
