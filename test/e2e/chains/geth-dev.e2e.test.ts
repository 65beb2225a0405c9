/** `geth --dev` activates a fork at genesis that this release does not know. Its system calls change every block. */
import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { startAttached } from '#test/support/attached-cluster.ts'
import { startCluster } from '#test/support/cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { freePort } from '#test/support/free-port.ts'
import { result } from '#test/support/json-rpc.ts'
import { GETH, needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import { routed, untilCallsRun } from './route-probe.ts'

const WAIT_MS = 120_000
const RECIPIENT = `0x${'11'.repeat(20)}`

test(
  'beside geth --dev, the node serves calls, and no block matches the nearest rules',
  needs('geth'),
  async (t) => {
    const dir = mkdtempSync(join(tmpdir(), 'drover-geth-dev-'))
    const port = await freePort()
    const node = `http://127.0.0.1:${port}`
    const socket = join(dir, 'geth', 'geth.ipc')
    const args = ['--dev', '--dev.period=1', '--datadir=geth', '--http', `--http.port=${port}`]
    const geth = spawn(GETH, args, { cwd: dir, stdio: 'ignore' })
    const ended = once(geth, 'exit')
    t.after(async () => {
      geth.kill('SIGKILL')
      await ended
      rmSync(dir, { recursive: true, force: true })
    })
    const genesisFile = join(dir, 'genesis.json')
    writeFileSync(genesisFile, execFileSync(GETH, ['--dev', 'dumpgenesis']))
    const [from] = (await waitFor('geth', WAIT_MS, () => result(node, 'eth_accounts', []))) as string[]
    await result(node, 'eth_sendTransaction', [{ from, to: RECIPIENT, value: '0x1' }])
    const cluster = await startCluster({
      client: `ipc:${socket}`,
      genesisFile,
      replicas: 1,
      masterOptions: () => ['--local-proving=off'],
    })
    await using _ = { [Symbol.asyncDispose]: cluster.stop }
    const { gateway } = cluster
    const callsRunAtNode = () => untilCallsRun(gateway.url, { by: 'node', condition: 'fork/no-rules' })

    await callsRunAtNode()
    assert.match(
      await (await fetch(`${gateway.url}/ready`)).text(),
      /^ready, but blocks are followed without/,
    )
    assert.deepEqual(await result(gateway.url, 'eth_baseFee', []).then((fee) => typeof fee), 'string')
    await waitFor('the fork in the status', WAIT_MS, async () => {
      const { output } = await DroverProcess.run('status', '--gateway', gateway.url)
      assert.match(output, /fork bogotaTime 0\. Blocks are proven by .* matched in a row: 0\./)
      return true
    })

    const compared = ['--client', `ipc:${socket}`, '--gateway', gateway.url, '--requests=240', '--json']
    const { output } = await DroverProcess.run('compare', '--untrusted-rules', ...compared)
    const { trustRulesAt, findings } = JSON.parse(output) as {
      trustRulesAt: number | null
      findings: object[]
    }
    assert.equal(trustRulesAt, null)
    assert.match(JSON.stringify(findings), /invalid opcode: SETSELFDELEGATE/)
    assert.doesNotMatch(JSON.stringify(findings), /refused/)
    await callsRunAtNode()
    await cluster.stop()

    // `drover dev` needs no option either, although this geth has no P2P port to sync the state from.
    const dev = await startAttached({
      client: `ipc:${socket}`,
      isRight: async (url) => (await result(url, 'eth_getBalance', [RECIPIENT, 'latest'])) === '0x1',
      firstResponseMsMax: WAIT_MS,
    })
    await using _dev = { [Symbol.asyncDispose]: dev.stop }
    const number = Number(await result(node, 'eth_blockNumber')) + 2
    await untilCallsRun(dev.url, { by: 'node', condition: 'fork/no-rules', number })
    assert.equal((await routed(dev.url, 'eth_getBlockReceipts', ['latest'])).by, 'replica')
  },
)
