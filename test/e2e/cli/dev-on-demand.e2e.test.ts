/** Runs the command from docs/operations/replicas.md beside `drover dev`, whose feed starts at genesis. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { DEV_ACCOUNTS } from '#cli/dev/genesis.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { freePort } from '#test/support/free-port.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'

const WAIT_MS = 60_000
const UNUSED_ADDRESS = `0x${'42'.repeat(20)}`

test(
  'a replica that joins the demo with --state on-demand fetches its keys from a complete one',
  needs('anvil'),
  async (t) => {
    const [gatewayPort, dashboardPort, port, link] = await Promise.all([0, 1, 2, 3].map(() => freePort()))
    const ports = ['--port', `${gatewayPort}`, '--dashboard-port', `${dashboardPort}`]
    const dev = new DroverProcess('dev', ...ports, '--masters=1', '--replicas=1', '--gateways=1')
    t.after(() => dev.stop())
    await dev.start()
    const printed = (name: string): string =>
      new RegExp(`^  ${name} +(\\S+)`, 'm').exec(dev.log)?.[1] ?? assert.fail(dev.log)

    const replica = new DroverProcess(
      'replica',
      ...['--join', printed('gossip'), '--secret-file', printed('secret'), '--state', 'on-demand'],
      ...['--port', `${port}`, '--listen', `127.0.0.1:${link}`],
    )
    t.after(() => replica.stop())
    await replica.start()
    const url = `http://127.0.0.1:${port}`
    await waitFor('readiness', WAIT_MS, async () => (await fetch(`${url}/ready`)).ok || undefined)

    const block = await result(url, 'eth_blockNumber', [])
    for (const address of [...DEV_ACCOUNTS, UNUSED_ADDRESS]) {
      const balanceAt = (at: string) =>
        waitFor('a balance', WAIT_MS, () => result(at, 'eth_getBalance', [address, block]))
      assert.equal(await balanceAt(url), await balanceAt(printed('r1')))
    }
    await waitFor('fetched keys', WAIT_MS, async () => {
      const metrics = await (await fetch(`${url}/metrics`)).text()
      return /^drover_replica_state_keys_fetched_total\{source="replica"\} [1-9]/m.test(metrics) || undefined
    })
  },
)
