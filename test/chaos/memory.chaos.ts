/**
 * Chaos scenario: overload under a memory limit. A replica in a 512 MB cgroup and a gateway in a 256 MB
 * cgroup are asked for more large responses at once than fit into their memory. Excess requests must wait, or
 * time out with -32002, and callers must take turns. No process may be OOM-killed, and both must be back to
 * normal within seconds after the load stops.
 */
import { statfsSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { DroverProcess } from '#test/support/drover-process.ts'
import { rpcCall, result } from '#test/support/json-rpc.ts'
import { anvilPath } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import { numberFlag } from '#tools/flags.ts'
import type { ChaosScenario, ChaosOptions } from './chaos.ts'
import { startFlood } from './flood.ts'
import { cgroupsMissing, type MemoryCgroup, openMemoryCgroup } from './memory-cgroup.ts'
import { UNCACHED } from '#test/support/cluster.ts'
import { openRig } from './rig.ts'

const MB = 1_000_000
const CODE_ADDRESS = `0x${'c0'.repeat(20)}`
const CODE_BYTES = 24_576
const CALLS = 100
const TMPFS = 0x01_02_19_94
const RECOVERY_MS = 10_000
const CALLERS = 20
/** Together they ask for about 1.5 GB at once. */
const CONNECTIONS_EACH = 16

export const scenario: ChaosScenario = {
  name: 'memory',
  summary:
    'a replica in 512 MB and a gateway in 256 MB asked for more than fits into them (--seconds N each)',
  flags: ['seconds'],
  checkFlags: parseFlags,
  missing: () => (anvilPath() === undefined ? 'anvil has no package for this platform' : cgroupsMissing()),
  async run({ quick, flags, log }) {
    const { seconds } = parseFlags({ quick, flags })
    const rig = await openRig({
      ...UNCACHED,
      blockTimeMs: 500,
      replicas: 1,
      genesis: (genesis) => {
        genesis.alloc[CODE_ADDRESS] = { balance: '0x0', code: `0x${'5b'.repeat(CODE_BYTES)}` }
      },
    })
    const groups: MemoryCgroup[] = []
    const confined: DroverProcess[] = []
    const violations: string[] = []
    const counts: Record<string, number> = { seconds }
    let kills = 0
    const missing =
      statfsSync(rig.dir).type === TMPFS ? ['a disk: the store is on tmpfs, which counts as memory'] : []
    try {
      const { replicas, gateway } = rig.cluster
      const targets = [
        { name: 'replica', bytes: 512 * MB, target: replicas[0] ?? gateway },
        { name: 'gateway', bytes: 256 * MB, target: gateway },
      ]
      for (const { name, bytes, target } of targets) {
        const group = openMemoryCgroup(name, bytes)
        groups.push(group)
        await target.process.stop()
        const process = new DroverProcess(...target.process.args).inCgroup(group.procs)
        confined.push(process)
        await process.start()
        await waitFor(`the ${name} to be ready`, RECOVERY_MS, async () =>
          (await fetch(`${target.url}/ready`)).ok ? true : undefined,
        )
        await flood({ name, url: target.url, process, group, seconds }, counts, violations)
        kills += group.kills()
        log(`${name}: ${JSON.stringify(counts)}`)
      }
    } finally {
      for (const process of confined) await process.stop()
      await rig.close()
      for (const group of groups) group.remove()
    }
    const verdict = `replica: ${counts['replica_answered']} answered, ${counts['replica_timed_out']} timed out; gateway: ${counts['gateway_answered']} answered, ${counts['gateway_timed_out']} timed out; ${kills} killed`
    return { verdict, violations, counts, missing }
  },
}

async function flood(
  it: { name: string; url: string; process: DroverProcess; group: MemoryCgroup; seconds: number },
  counts: Record<string, number>,
  violations: string[],
): Promise<void> {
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
  await sleep(it.seconds * 1_000)
  await flooding.stop()
  const { offered, answered, timedOut, served, lost, wrong } = flooding.counts
  const violate = (what: string): number => violations.push(`${it.name}: ${what}`)
  if (!it.process.isRunning) violate(`exited (${it.process.exitStatus}):\n${it.process.log.slice(-1_500)}`)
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
  Object.assign(counts, {
    [`${it.name}_offered`]: offered,
    [`${it.name}_answered`]: answered,
    [`${it.name}_timed_out`]: timedOut,
    [`${it.name}_lost`]: lost,
    [`${it.name}_highest_bytes`]: it.group.peakBytes(),
    [`${it.name}_back_ms`]: Math.round(performance.now() - left),
  })
}

function parseFlags({ quick, flags }: Pick<ChaosOptions, 'quick' | 'flags'>) {
  return {
    seconds: numberFlag(flags, 'seconds', quick ? 10 : 120),
  } as const
}
