/** What an operator does with the cluster of the production guide. The checks run in order, and each leaves it healthy. */
import assert from 'node:assert/strict'
import { HeadWatch } from '#test/chaos/head-watch.ts'
import { toHex } from '#test/e2e/geth/devnet.ts'
import { DocsPage } from '#test/support/docs-page.ts'
import { result } from '#test/support/json-rpc.ts'
import { waitFor } from '#test/support/wait.ts'
import { FILE, printed, untilHealthy, untilPrints } from './guide.ts'
import type { Machine } from './machine.ts'
import { PAYEE, type Site } from './site.ts'

const WAIT_MS = 150_000
const RELOAD = 'systemctl reload drover'

export const CHECKS: Readonly<Record<string, (site: Site) => Promise<void>>> = {
  'only the master reaches the node': checkUsers,
  'every machine takes a snapshot': checkSharedStorage,
  'doctor and status report a job that cannot write': checkFailingJob,
  'a rejected file fails the reload, and nothing else': checkRejectedFiles,
  'the journal has identifiers and priorities': checkJournal,
  'the cluster returns after a power cut': checkPowerCut,
  'a replica that serves nobody takes the snapshots, and a reload leaves its run alone': checkSnapshotReplica,
  'each role runs as a user of its own': checkRoleUnits,
}

async function checkUsers({ machines: [node1] }: Site): Promise<void> {
  const connect = `node -e "net.connect('/var/lib/geth/geth.ipc', process.exit)"`
  for (const role of ['master', 'gateway', 'dashboard', 'snapshot create', 'snapshot retain']) {
    const user = await node1.shell(`stat -c %U /proc/${await pidOf(node1, role)}`)
    const { stderr } = await node1.run(`sudo -u ${user} ${connect}`)
    assert.match(stderr, role === 'master' ? /^$/ : /EACCES/, role)
  }
}

async function checkSharedStorage({ machines }: Site): Promise<void> {
  const [node1, , node3] = machines
  assert.notEqual(await node1.shell('id -u drover'), await node3.shell('id -u drover'))
  const create = printed('operations/snapshots.md', 'snapshot create')
  for (const machine of machines)
    await untilPrints(machine, `umask 077; ${create}`, /created (and verified )?snapshot/)
  assert.match((await node3.run('drover snapshot create')).stderr, /sudo -u/)
  assert.match(await node3.shell('sudo -u drover drover doctor'), /^ok +snapshots .* is writable/m)
}

async function checkFailingJob({ machines: [node1, , node3] }: Site): Promise<void> {
  await node1.shell('chown drover /mnt/snapshots/locks; chmod g-w /mnt/snapshots/locks')
  for (const prefix of ['', 'sudo -u drover'])
    assert.match(
      (await node3.run(`${prefix} drover doctor`)).stdout,
      /^(failed|limited) +snapshots .*locks/ms,
    )
  await kill(node3, 'snapshot create')
  await untilPrints(node1, 'drover status', /^A job keeps failing.*node3-\w+: snapshot/s)
  await node1.shell('chmod g+w /mnt/snapshots/locks')
  await untilHealthy(node1)
}

async function checkRejectedFiles({ machines: [, node2] }: Site): Promise<void> {
  const misspell = `sed -i s/stateHistory/stateHistroy/ ${FILE}`
  const truncate = 'truncate -s 5 /etc/drover/secret /etc/drover/tls/key.pem'
  const restore = 'cp -a /root/drover /etc'
  await node2.shell('cp -a /etc/drover /root')
  for (const mistake of [
    misspell,
    truncate,
    // Only the master's unit reads this file, and the unit's sandbox forbids the next one.
    `sed -i '/^master:/a\\  engine: http://127.0.0.1:8551\\n  engineJwt: absent' ${FILE}`,
    `install -d -o drover /srv/audit; sed -i '/^gateway:/a\\  auditLog: /srv/audit/log' ${FILE}`,
  ]) {
    await node2.shell(mistake)
    assert.match((await node2.run(RELOAD)).stderr, /Job for drover.service failed/, mistake)
    await node2.shell(restore)
  }
  await node2.shell(`${misspell}; ${truncate}`)
  await kill(node2, 'gateway')
  await untilHealthy(node2)
  await node2.shell('systemctl restart drover')
  await untilHealthy(node2)
  await node2.shell(`drover key; sudo -u drover drover snapshot list; ${restore}`)
  await reload(node2)
  await untilHealthy(node2)
}

async function checkJournal({ machines: [, node2] }: Site): Promise<void> {
  const output = await node2.shell("journalctl --all -o json -u 'drover*' _TRANSPORT=stdout")
  const entries = output.split('\n').map((line) => JSON.parse(line))
  const seen = entries.map(({ MESSAGE, PRIORITY, SYSLOG_IDENTIFIER, _SYSTEMD_UNIT }) => {
    assert.equal(`${SYSLOG_IDENTIFIER}.service`, _SYSTEMD_UNIT)
    return MESSAGE.startsWith('{') ? `${PRIORITY} ${JSON.parse(MESSAGE).level}` : []
  })
  assert.deepEqual(new Set(seen.flat()), new Set(['3 error', '4 warn', '6 info']))
  assert.match(await node2.shell('journalctl -t drover -p err -o cat'), /^drover: .*stateHistroy/m)
}

async function checkPowerCut({ machines, chain }: Site): Promise<void> {
  const watches = machines.map((machine) => new HeadWatch(machine.host.name, gatewayOf(machine), 100))
  const untilNextBlock = async (): Promise<number> => {
    const next = chain.chain.length + 1
    return waitFor(`block ${next}`, WAIT_MS, () =>
      watches.every(({ highest }) => highest >= next) ? next : undefined,
    )
  }
  try {
    const before = await untilNextBlock()
    await Promise.all(machines.map((machine) => machine.cutPower()))
    await Promise.all(machines.map((machine) => machine.boot()))
    await Promise.all(chain.clients.map((client) => client.kill({ wipe: false })))
    const after = await untilNextBlock()
    await untilHealthy(machines[2])
    for (const url of machines.map(gatewayOf))
      for (const block of [before, after].map(toHex))
        assert.equal(await result(url, 'eth_getBalance', [PAYEE, block]), block)
  } finally {
    await Promise.all(watches.map((watch) => watch.stop()))
  }
  assert.deepEqual(
    watches.flatMap(({ violations }) => violations),
    [],
  )
}

async function checkSnapshotReplica({ machines, finality }: Site): Promise<void> {
  const [node1, , node3] = machines
  const page = new DocsPage('operations/snapshots.md').blocksOf('yaml').join('')
  const option = /replica: \{.*?\}/.exec(page)?.[0] ?? assert.fail('the page has no such replica')
  finality.isHeld = true // so that the run cannot end
  for (const machine of machines) {
    await machine.shell(`sed -i '/^  node3:/s/ }$/, ${option} }/; s/every: 24h/every: 15s/' ${FILE}`)
    await reload(machine)
  }
  await untilPrints(node1, 'drover status', /^Healthy.*No gateway is routing to node3-replica/)
  assert.equal((await node1.run(findProcess('snapshot create'))).stdout, '')
  await untilPrints(node3, 'ls /var/lib/drover/replica', /snapshot\.hold/)
  const jobs = () =>
    Promise.all(['create run', 'create', 'retain'].map((job) => pidOf(node3, `snapshot ${job}`)))
  const before = await jobs()
  await node3.shell(`sed -i '/^machines:/a\\  node0: { address: node0, roles: [replica, gateway] }' ${FILE}`)
  await reload(node3)
  assert.deepEqual(await jobs(), before)
  await node3.shell(`sed -i '/node0/d; s/every: 15s/every: 24h/' ${FILE}`)
  await reload(node3)
  assert.deepEqual(await jobs(), before)
  const since = await node3.shell('date +@%s')
  finality.isHeld = false
  await untilPrints(node3, `journalctl -u drover -S ${since}`, /created (and verified )?snapshot/)
  await untilPrints(node3, findProcess('snapshot create'), new RegExp(`^(?!${before[1]}\\b)\\d`))
  await untilHealthy(node1)
}

async function checkRoleUnits({ machines: [node1, node2] }: Site): Promise<void> {
  await node2.shell('systemctl disable --now drover; useradd --system rpc')
  for (const [role, user] of Object.entries({ master: 'geth', replica: 'drover', gateway: 'rpc' })) {
    await node2.shell(`
      printf '[Service]\\nUser=${user}\\n' >/etc/systemd/system/drover@${role}.service.d/user.conf
      systemctl enable --now drover@${role}`)
    assert.equal(await node2.shell(`stat -c %U /proc/${await pidOf(node2, role)}`), user)
  }
  await untilHealthy(node1)
}

function gatewayOf({ host }: Machine): string {
  return `http://${host.address}:8545`
}

/** Returns a command that prints the ID of the machine's oldest process whose title begins with these words. */
function findProcess(title: string): string {
  return `pgrep --oldest --full '^drover ${title}'`
}

async function pidOf(machine: Machine, title: string): Promise<number> {
  return Number(await untilPrints(machine, findProcess(title), /\d/))
}

async function kill(machine: Machine, title: string): Promise<void> {
  await machine.shell(`kill -KILL ${await pidOf(machine, title)}`)
}

/** Reloads the units, and waits until the supervisor has applied the file. */
async function reload(machine: Machine): Promise<void> {
  const since = await machine.shell(`date +@%s.%6N; ${RELOAD}`)
  await untilPrints(machine, `journalctl -u drover -S ${since}`, /reloaded the cluster file/)
}
