/** Follows docs/production/three-machines.md, and the steps of install.md that it refers to, with the commands that they print. */
import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import { DEVNET_CHAIN_ID } from '#test/e2e/geth/devnet.ts'
import { DocsPage } from '#test/support/docs-page.ts'
import { waitFor } from '#test/support/wait.ts'
import type { Stack } from '#test/chaos/chaos.ts'
import type { Machine } from './machine.ts'
import type { Site } from './site.ts'

export const FILE = '/etc/drover/drover.yaml'
const WAIT_MS = 150_000
/** Most probes start a process. */
const PAUSE_MS = 2_000
const GUIDE = new DocsPage('production/three-machines.md')

/** Returns the block of commands on a page that contains `words`. */
export function printed(page: string, words: string): string {
  const step = new DocsPage(page).steps.find(({ command }) => command.includes(words))
  return step?.command ?? assert.fail(`${page} prints no command with "${words}"`)
}

/** Sets the cluster up, and waits until it is healthy. */
export async function followGuide({ machines }: Site, stack: Stack): Promise<void> {
  const [node1, node2, node3] = machines
  const [init = '', copy = '', doctor = '', start = '', ...rest] = GUIDE.steps.map(({ command }) => command)
  assert.deepEqual(rest, ['drover status'])
  const onEach = (script: string, some: readonly Machine[] = machines) =>
    Promise.all(some.map((machine) => machine.shell(script)))

  // "To do without either, omit --kafka or --etcd."
  await node1.shell(stack === 'kafka' ? init : init.replaceAll(/--(kafka|etcd) \S+/g, ''))
  if (stack === 'kafka') {
    const file = GUIDE.blocksOf('yaml')[0]?.replace('mainnet', String(DEVNET_CHAIN_ID).padEnd(7))
    assert.equal(await node1.shell(`cat ${FILE}`), file?.trim())
  }
  await node1.shell(copy)
  await onEach(doctor)
  await onEach(printed('get-started/install.md', 'useradd'))
  await onEach(printed('get-started/install.md', 'User=geth'), [node1, node2])
  await onEach(printed('get-started/install.md', 'ReadWritePaths='))
  await onEach(start)
  await untilHealthy(node3)
  await onEach(doctor)
}

export function untilHealthy(machine: Machine): Promise<string> {
  return untilPrints(machine, 'drover status', /^Healthy.*All 3 gateways are serving/)
}

/** Repeats a script until its output matches, and returns that output. */
export function untilPrints(machine: Machine, script: string, pattern: RegExp): Promise<string> {
  return waitFor(`${script} on ${machine.host.name} to print ${pattern}`, WAIT_MS, async () => {
    const { stdout, stderr } = await machine.run(script)
    if (pattern.test(stdout)) return stdout
    await sleep(PAUSE_MS)
    throw new Error(stdout + stderr)
  })
}
