/**
 * A real Prometheus with the rules and scrape jobs from deploy/ monitors a small cluster, and fires an alert
 * when the node stops.
 */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { freePort } from '#test/support/free-port.ts'
import { Anvil } from '#test/support/anvil.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { needs } from '#test/support/prerequisites.ts'
import { sized } from '#test/support/size.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { parseYaml, renderYaml } from '#tools/lib/yaml.ts'

const deploy = join(import.meta.dirname, '..', '..', '..', 'deploy', 'prometheus')
const SCRAPED_MS = 60_000
/** The rule requires the condition to hold for 30 s. Except at full size, the test shortens that. */
const ALERT_TIMEOUT_MS = 120_000

const EVERY_SECOND = { scrape_interval: '1s', evaluation_interval: '1s' }

interface Alert {
  readonly state: string
  readonly labels: Readonly<Record<string, string>>
  readonly annotations: Readonly<Record<string, string>>
}
interface Config {
  readonly scrape_configs: readonly {
    readonly job_name: string
    readonly static_configs: readonly [{ targets: readonly string[] }]
  }[]
}

/** Parses lines like `r1  http://127.0.0.1:1234` from the output of `drover dev`. */
function addressesIn(log: string): Record<string, readonly string[]> {
  const all = [...log.matchAll(/^ {2}(gateway|[rm]\d) +http:\/\/(\S+)/gm)]
  const of = (start: string): string[] =>
    all.flatMap(([, id = '', address = '']) => (id.startsWith(start) ? address : []))
  return { 'drover-gateway': of('gateway'), 'drover-replica': of('r'), 'drover-master': of('m') }
}

/** Writes the configuration from deploy/ with this cluster's addresses. */
function writeConfig(dir: string, addresses: Record<string, readonly string[]>): string {
  const config = parseYaml(readFileSync(join(deploy, 'prometheus.yml'), 'utf8')) as Config
  for (const { job_name, static_configs } of config.scrape_configs) {
    assert.ok(addresses[job_name]?.length || job_name === 'drover-snapshot', `no address for ${job_name}`)
    static_configs[0].targets = addresses[job_name] ?? [] // `drover dev` takes no snapshots
  }
  const file = join(dir, 'prometheus.yml')
  writeFileSync(file, renderYaml({ ...config, ...sized({ global: EVERY_SECOND }, {}) }))
  const rules = readFileSync(join(deploy, 'drover.rules.yml'), 'utf8')
  writeFileSync(
    join(dir, 'drover.rules.yml'),
    rules.replace(/(?<=DroverAllNodesDown\n.*\n *for: )30s/, sized('2s', '$&')),
  )
  return file
}

async function startPrometheus(dir: string, config: string) {
  const address = `127.0.0.1:${await freePort()}`
  const options = [`--config.file=${config}`, `--storage.tsdb.path=${join(dir, 'data')}`]
  const child = spawn('prometheus', [...options, `--web.listen-address=${address}`], { stdio: 'ignore' })
  const ended = once(child, 'exit')
  const request = async (path: string): Promise<unknown> => {
    const response = (await (await fetch(`http://${address}/api/v1/${path}`)).json()) as {
      readonly data: unknown
    }
    return response.data
  }
  return {
    alerts: async () => ((await request('alerts')) as { readonly alerts: readonly Alert[] }).alerts,
    async up(): Promise<number> {
      const query = encodeURIComponent('sum(up)')
      const { result } = (await request(`query?query=${query}`)) as {
        readonly result: { value: [number, string] }[]
      }
      return Number(result[0]?.value[1])
    },
    async stop(): Promise<void> {
      child.kill()
      await ended
    },
  }
}

test('Prometheus fires no alert for a healthy cluster, and fires one when the node is down', {
  ...needs('anvil', 'prometheus'),
  timeout: scaled(400_000),
}, async () => {
  const dir = mkdtempSync(join(tmpdir(), 'drover-prometheus-'))
  const anvil = await Anvil.plain()
  const ports = ['--port', String(await freePort()), '--dashboard-port', String(await freePort())]
  const dev = new DroverProcess('dev', '--client', anvil.http, '--replicas', '2', ...ports)
  let prometheus: Awaited<ReturnType<typeof startPrometheus>> | undefined
  try {
    await dev.start()
    const watching = await startPrometheus(dir, writeConfig(dir, addressesIn(dev.log)))
    prometheus = watching
    await waitFor('four processes to be scraped', SCRAPED_MS, async () =>
      (await watching.up()) === 4 ? true : undefined,
    )
    const early = (await watching.alerts()).filter(({ state }) => state === 'firing')
    assert.deepEqual(early, [])

    await anvil.stop()
    const { labels: fired, annotations } = await waitFor('the alert', ALERT_TIMEOUT_MS, async () =>
      (await watching.alerts()).find(
        ({ state, labels }) => state === 'firing' && labels['alertname'] === 'DroverAllNodesDown',
      ),
    )
    const [master] = addressesIn(dev.log)['drover-master'] ?? []
    assert.deepEqual([fired['code'], fired['instance']], ['master/client-unreachable', master])
    assert.equal(
      annotations['summary'],
      `${master}: no master can reach its node (master/client-unreachable)`,
    )
    assert.match(annotations['description'] ?? '', /^Start the node/)
  } finally {
    await prometheus?.stop()
    await dev.stop()
    await anvil.stop()
    rmSync(dir, { recursive: true, force: true })
  }
})
