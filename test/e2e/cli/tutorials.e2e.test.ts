/**
 * Runs the commands of the tutorials as they are printed, and checks the output that the pages show. Each runs on a
 * simulated host, where the pages' ports are free.
 */
import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { Host, type RunOptions } from '#test/chaos/hosts/host.ts'
import { prepareMachines } from '#test/chaos/hosts/machines.ts'
import { HostNetwork, missingForNetwork } from '#test/chaos/hosts/network.ts'
import { startAttachedRig } from '#test/e2e/geth/attached/rig.ts'
import { assertPrinted, DocsPage, type Step } from '#test/support/docs-page.ts'
import { needs } from '#test/support/prerequisites.ts'
import { sized } from '#test/support/size.ts'
import { scaled, waitFor } from '#test/support/wait.ts'

const WAIT_MS = 120_000
const CLONE = join(import.meta.dirname, '..', '..', '..')
const STARTS_CLUSTER = /\b(npm start|drover dev)\b/
/** These give a verdict, so a second attempt would hide a failure. Others may be repeated while the cluster starts. */
const GIVES_VERDICT = /\bdrover (doctor|compare)\b/

test('the commands of "A local cluster" work as printed', {
  skip: missingForNetwork() ?? needs('anvil').skip ?? false,
}, async (t) => {
  const host = await Host.create('laptop', mkdtempSync(join(tmpdir(), 'drover-tutorial-')))
  t.after(() => host.remove())
  // This clone is already installed, and the host reaches no registry.
  const npm = (await host.shell('command -v npm')).trim()
  writeFileSync(join(host.dir, 'npm'), `#!/bin/sh\n[ "$1" = install ] || exec '${npm}' "$@"\n`, {
    mode: 0o755,
  })
  const env = { PATH: `${host.dir}:${process.env['PATH']}`, npm_config_update_notifier: 'false' }
  await follow(new DocsPage('get-started/local-cluster.md'), host, { env, cwd: CLONE })
})

test('the commands of "Attach to your node" and "Move traffic over" work as printed', {
  skip: missingForNetwork() ?? needs('geth').skip ?? false,
}, async () => {
  await using stack = new AsyncDisposableStack()
  const network = stack.use(await HostNetwork.open({ node1: {} }))
  const host = network.host('node1')
  const rig = await startAttachedRig({
    accounts: 50,
    slots: 100,
    seed: 'tutorial',
    history: 8,
    finalityLag: 6,
    client: { kind: 'ordinary', args: ['--cache', '128', '--nat', `extip:${network.testAddress}`] },
  })
  stack.defer(() => rig.stop())
  // The second page expects a production gateway's port. The tutorial's cluster stands in for it.
  await host.shell(
    `nft 'table ip gateway { chain out { type nat hook output priority -100; tcp dport 8545 redirect to 9545; }; }'`,
  )
  const env = { ...(await prepareMachines([host], [rig.socket])), DROVER_REQUESTS: sized('200', '1000') }

  // The page's `bash` blocks are for other nodes, and are not run.
  await follow(new DocsPage('get-started/attach.md'), host, { env })
  const moveTraffic = new DocsPage('production/move-traffic.md')
  writeFileSync(join(host.dir, 'requests.jsonl'), moveTraffic.blocksOf('json').join(''))
  await follow(moveTraffic, host, { env })
})

/** Runs a page's commands in order. A cluster keeps running until the page starts another. */
async function follow({ steps }: DocsPage, host: Host, options: RunOptions): Promise<void> {
  assert.ok(steps.length >= 2, 'the page has commands')
  const run = async (step: Step): Promise<true> => {
    const { code, stdout, stderr } = await host.run(['sh', '-ec', step.command], {
      ...options,
      timeoutMs: scaled(WAIT_MS),
    })
    assert.equal(code, 0, `${step.command}\n${stdout}${stderr}`)
    assert.doesNotMatch(stdout, /^\{"jsonrpc":"2.0","id":\d+,"error"/m, step.command)
    assertPrinted(stdout + stderr, step)
    return true
  }
  for (const step of steps) {
    if (STARTS_CLUSTER.test(step.command)) await startCluster(step, host, options)
    else if (GIVES_VERDICT.test(step.command)) await run(step)
    else await waitFor(step.command, WAIT_MS, () => run(step))
  }
}

async function startCluster(step: Step, host: Host, options: RunOptions): Promise<void> {
  await host.kill()
  const log = join(host.dir, 'cluster.log')
  writeFileSync(log, '')
  host.spawn(['sh', '-ec', step.command], { ...options, log })
  await waitFor(step.command, WAIT_MS, () => {
    const output = readFileSync(log, 'utf8')
    assert.match(output, /is running/)
    assertPrinted(output, step)
    return true
  })
}
