/** An operator's routine work, as the pages in docs/operations describe it. */
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { waitForNewBlocks } from '#test/e2e/cluster/assertions.ts'
import { makeLaterRelease } from '#test/e2e/cluster/later-release.ts'
import { identityOf, makeAuthority } from '#test/support/certificates.ts'
import { RISE_MS, type Scene, waitForNewMasters, waitUntilInService } from './actions.ts'
import { type Cluster, rolesOn, until } from './cluster.ts'
import { type Machine, MACHINES, NODE_MACHINES } from './judge.ts'

const LEASE_MS = 90_000

/** Restarts a machine with the next release, and at the healing with this one. */
export async function upgrade({ cluster, onHeal }: Scene, machine: Machine): Promise<void> {
  const later = join(cluster.network.host('services').dir, 'release')
  if (!existsSync(later)) await makeLaterRelease(later, 1)
  const restart = async (release?: string): Promise<void> => {
    await cluster.stop(machine)
    cluster.run(machine, release)
    await waitUntilInService(cluster, machine)
  }
  onHeal(() => restart())
  await restart(later)
}

/**
 * Asks for the maintenance of both nodes at once, and pauses each while its command runs. The two windows must not
 * overlap, and blocks must be served during each (P6).
 *
 * @param meanwhile a further fault, which occurs in each window
 */
export async function maintainNodes(
  { cluster }: Scene,
  meanwhile?: (machine: Machine) => Promise<void>,
): Promise<void> {
  const markOf = (machine: Machine): string => join(cluster.network.host(machine).dir, 'in-maintenance')
  const request = async (machine: Machine): Promise<void> => {
    const command = ['sh', '-c', 'touch "$0"; while [ -e "$0" ]; do sleep 0.2; done', markOf(machine)]
    const { code, stdout, stderr } = await cluster.command(
      machine,
      'maintain',
      '--wait',
      `${LEASE_MS}ms`,
      '--',
      ...command,
    )
    assert.equal(code, 0, stderr)
    assert.doesNotMatch(stdout + stderr, /^waiting: *$/m, 'a wait must have a reason')
    cluster.maintenanceWindows++
  }
  const work = async (machine: Machine): Promise<void> => {
    await until(`the maintenance of ${machine}`, () => existsSync(markOf(machine)), LEASE_MS)
    const { node } = cluster.node(machine)
    const restore = cluster.impair(`${machine} node down`)
    node.pause()
    try {
      await meanwhile?.(machine)
      await waitForNewBlocks(cluster.endpoint('drover').url, 2)
      assert.ok(!NODE_MACHINES.map(markOf).every(existsSync), 'both nodes are under maintenance')
    } finally {
      node.resume()
      restore()
      rmSync(markOf(machine))
    }
  }
  await Promise.all([...NODE_MACHINES.map(request), ...NODE_MACHINES.map(work)])
}

/** Misspells a key of the cluster file. The reload must fail, and a bare SIGHUP must do no harm either. */
export async function reloadBadFile({ cluster, onHeal }: Scene): Promise<void> {
  onHeal(() => {
    cluster.writeFile()
    return Promise.all(MACHINES.map((name) => cluster.reload(name)))
  })
  cluster.writeFile({ ...cluster.file, gatewya: {} })
  const { code } = await cluster.command('node1', 'run', '--dry-run')
  assert.notEqual(code, 0, 'drover run --dry-run accepted a misspelt key')
  for (const name of MACHINES) assert.equal(await cluster.reload(name), 'rejected')
}

/** Replaces the secret and the certificates in three rounds: accept the new ones, present them, and drop the old ones. */
export async function rotateCredentials({ cluster }: Scene): Promise<void> {
  const paths = cluster.credentials
  const old = { ...identityOf(paths), secret: readFileSync(paths.secret, 'utf8').trim() }
  const authority = makeAuthority(cluster.dir, `ca-${cluster.chain.height}`)
  const { cert, key, ca } = identityOf(authority.issue('member'))
  const secret = randomBytes(32).toString('hex')
  for (const round of [
    { secret: `${old.secret}\n${secret}\n`, ca: `${old.ca}${ca}` },
    { secret: `${secret}\n${old.secret}\n`, cert, key },
    { secret: `${secret}\n`, ca },
  ]) {
    for (const [name, text] of Object.entries(round)) writeFileSync(paths[name as keyof typeof paths], text)
    await reloadInTurn(cluster, MACHINES)
  }
}

/** Starts the next generation of the feed. An embedded feed also moves to another machine. */
export async function replaceFeed({ cluster, forgetHead }: Scene): Promise<void> {
  const { generation = 1, ...feed } = cluster.file['feed'] as { generation?: number }
  if (cluster.broker === undefined) cluster.feedMachine = cluster.feedMachine === 'node1' ? 'node2' : 'node1'
  const { feedMachine, broker } = cluster
  cluster.file['feed'] = { ...(broker ? feed : { embedded: feedMachine }), generation: generation + 1 }
  cluster.writeFile()
  await reloadInTurn(cluster, new Set([feedMachine, ...MACHINES]), forgetHead)
}

/** Loses the embedded feed's data, and waits until each master has restarted. The operator then starts a new generation. */
export async function wipeFeed(scene: Scene): Promise<void> {
  const { cluster } = scene
  const release = cluster.keepDown(cluster.feedMachine, 'feed')
  await cluster.signal(cluster.feedMachine, 'feed', 'SIGKILL')
  rmSync(join(cluster.dataDir(cluster.feedMachine), 'feed'), { recursive: true })
  release()
  scene.onHeal(() => replaceFeed(scene))
  await waitForNewMasters(cluster)
}

async function reloadInTurn(
  cluster: Cluster,
  machines: Iterable<Machine>,
  onReloaded?: (machine: Machine) => void,
): Promise<void> {
  for (const name of machines) {
    assert.equal(await cluster.reload(name), 'reloaded')
    onReloaded?.(name)
    for (const role of rolesOn(name))
      await until(`the ${role} on ${name} to be ready`, () => cluster.responds(name, role, '/ready'))
    await sleep(RISE_MS)
  }
}
