import assert from 'node:assert/strict'
import { mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test, { after } from 'node:test'
import { type ClusterFile, parseClusterFile } from '#service/cluster-file/cluster-file.ts'
import { PROCESS_OPTIONS, ROLES } from '#service/cluster-file/layout.ts'
import { findMachine, optionsFor } from '#service/cluster-file/machine.ts'
import { silent } from '#base/io/logger.ts'
import type { OptionSpec } from '#base/lib/options.ts'
import { openScope } from '#base/lib/scope.ts'
import { parseOptions, resolveOptions } from '#service/options/parse.ts'
import { logOptions } from '#service/runtime/output/logging.ts'
import { freePort } from '#test/support/free-port.ts'
import {
  type DevNode,
  readEditedFile,
  requireNodeIn,
  reserveLayout,
  writeClusterFile,
} from './cluster-file.ts'
import { resolveClusterId } from './data-directory.ts'
import { startCluster } from './cluster.ts'
import { describeSecret, unsetOverrides, withheldVariables } from './environment.ts'
import { completeOptions, devOptions, roleOptions } from './options.ts'

const dir = mkdtempSync(join(tmpdir(), 'drover-dev-file-'))
const path = join(dir, 'drover.yaml')
const rethDir = mkdtempSync(join(tmpdir(), 'drover-dev-reth-'))
mkdirSync(join(rethDir, 'db'))
writeFileSync(join(rethDir, 'db', 'mdbx.dat'), '')
after(() => [dir, rethDir].forEach((one) => rmSync(one, { recursive: true })))

async function write(args: readonly string[], changes: Partial<DevNode> = {}): Promise<ClusterFile> {
  await using scope = openScope('ports')
  const node = { url: 'ws://127.0.0.1:8546', chain: '1', genesisPath: undefined, isDev: false, ...changes }
  const values = completeOptions(
    parseOptions(devOptions, { args: [`--client=${node.url}`, ...args], environment: {} }),
  )
  return writeClusterFile(path, values, { cluster: 'dev', node, layout: await reserveLayout(values, scope) })
}

/** By flag, or else by type. */
const EXAMPLES: Readonly<Record<string, string>> = {
  'cors-origins': '*',
  'forward-methods': 'custom_one,custom_two',
  'state-sync-enode':
    'enode://79be667ef9dcbbac55a06295ce870b07029bfcdb2dce28d959f2815b16f81798483ada7726a3c4655da4fbfc0e1108a8fd17b448a68554199c47d08ffb10d4b8@127.0.0.1:30303',
  'reth-datadir': rethDir,
  'min-free-disk': '1000000001',
  'max-response-size': '2GiB',
  integer: '77',
  duration: '7001ms',
  bytes: '7000001',
  horizon: '7000,7GB',
  list: 'eth_call,eth_getLogs',
}

for (const spec of Object.values<OptionSpec>(roleOptions))
  test(`--${spec.flag} of drover dev reaches every role that uses it`, async () => {
    const text =
      EXAMPLES[spec.flag] ?? spec.choices?.findLast((one) => one !== spec.default) ?? EXAMPLES[spec.type]
    const args = [spec.type === 'switch' ? `--${spec.flag}` : `--${spec.flag}=${text}`]
    const namesSource = spec === roleOptions.stateSyncEnodes || spec === roleOptions.rethDataPath
    const file = await write(args, namesSource ? {} : { genesisPath: 'genesis.json' })
    const roles = ROLES.filter((role) =>
      Object.values({ ...PROCESS_OPTIONS[role], ...logOptions }).some(({ flag }) => flag === spec.flag),
    )

    assert.notDeepEqual(roles, [])
    assert.equal(spec.secret, undefined, 'a secret needs a variable in the file')
    if (namesSource) {
      // A master needs none, because it copies the state from a replica.
      assert.equal(roles.shift(), 'master')
      assert.equal(optionsFor('master', { file, machine: file.machines[0] })[spec.flag], undefined)
    }
    for (const role of roles)
      assert.deepEqual(
        resolveOptions(
          { spec },
          { args: [], environment: {}, file: optionsFor(role, { file, machine: file.machines[0] }) },
        ).values,
        resolveOptions({ spec }, { args, environment: {} }).values,
      )
  })

test('replicas and masters copy the state, unless it is fetched on demand or the node is a dev node', async () => {
  for (const [args, isDev, expected] of [
    [[], false, ['sync', undefined]],
    [['--state=on-demand'], false, ['on-demand', 'off']],
    [[], true, ['on-demand', 'off']],
  ] as const) {
    const file = await write(args, { isDev })
    const of = (role: string) => optionsFor(role, { file, machine: file.machines[0] })
    assert.deepEqual([of('replica')['state']?.text, of('master')['local-proving']?.text], expected)
  }
})

test('one supervisor gets all processes of a dev cluster of any size, in the order in which they stop', async () => {
  for (const masters of [1, 8])
    for (const replicas of [1, 16])
      for (const gateways of [1, 2, 8]) {
        const file = await write([`--masters=${masters}`, `--replicas=${replicas}`, `--gateways=${gateways}`])
        const machine = await findMachine(file, undefined)
        assert.equal(
          machine?.processes.map(({ role }) => role[0]).join(''),
          `d${'g'.repeat(gateways)}${'r'.repeat(replicas)}${'m'.repeat(masters)}${gateways > 1 ? 'c' : ''}f`,
        )
      }
})

test("the file never contains the credentials in the node's URL", async () => {
  for (const url of [
    'https://me:hunter2@rpc.test',
    'wss://rpc.test/v2/hunter2',
    'http://rpc.test?key=hunter2',
  ]) {
    const { text } = await write([], { url })
    assert.doesNotMatch(text, /hunter2/)
    const file = parseClusterFile(text, { path, environment: { NODE_RPC_URL: url } })
    assert.equal(optionsFor('master', { file, machine: file.machines[0] })['client']?.text, url)
  }
})

test('readEditedFile notices an edit of any line, and refuses a file that is not for one host', async () => {
  const { text } = await write(['--replicas=1'])
  assert.equal(readEditedFile(path), undefined)
  const lines = text.split('\n')
  for (const [i, line] of lines.entries()) {
    writeFileSync(path, lines.with(i, `${line} # mine`).join('\n'))
    assert.match(readEditedFile(path)?.text ?? '', /# mine/)
  }
  for (const other of [lines.slice(1).join('\n'), text.replace('address: 127.0.0.1', 'address: 10.0.0.1')]) {
    writeFileSync(path, other)
    assert.throws(() => readEditedFile(path), { code: 'options/exists' })
  }
})

test("a machine that the user adds keeps its data beside the others'", async () => {
  const text = (await write([])).text.replace(
    'machines:',
    'machines:\n  new: { address: 127.0.0.1, roles: [replica] }',
  )
  const [added] = parseClusterFile(text, { path, environment: {} }).machines
  assert.equal(added?.processes[0]?.options['datadir']?.text, join(dir, 'new', 'replica'))
})

test('mistakes among machines with one address are reported', async () => {
  const { text } = await write(['--gateways=2'])
  for (const [from, to, message] of [
    [/(?<=id: r\d.*port: )\d+/g, '9000', /replica.port of dev1 and replica.port of dev2 both use port 9000/],
    ['datadir: r2', 'datadir: r1', /replica.datadir of dev1 and replica.datadir of dev2 both use/],
    ['standalone: 127.0.0.1', 'standalone: 10.0.0.1', /must be a machine's address/],
    ['control:', 'control:\n  etcd: http://e1:2379', /cannot be combined/],
  ] as const)
    assert.throws(() => parseClusterFile(text.replace(from, to), { path, environment: {} }), { message })
})

const ANVIL = { chain: '31337', genesisPath: 'genesis.json', isDev: true }

function optionOf(file: ClusterFile, role: string, flag: string): string | undefined {
  return optionsFor(role, { file, machine: file.machines[0] })[flag]?.text
}

test('the first file already has the preferred ports, or the next free ones', async () => {
  const port = await freePort()
  const other = await freePort()
  const portsWith = async (dashboard: number) => {
    const file = await write([`--port=${port}`, `--dashboard-port=${dashboard}`])
    return ['gateway', 'dashboard'].map((role) => Number(optionOf(file, role, 'port')))
  }
  assert.deepEqual(await portsWith(other), [port, other])
  assert.deepEqual(
    (await portsWith(port)).map((one) => Math.sign(one - port)),
    [0, 1],
  )
})

test('each new trial has its own cluster ID', async () => {
  assert.notEqual(await resolveClusterId(dir, silent), await resolveClusterId(dir, silent))
})

test('replicas are given the masters of a dev node only with its genesis', async () => {
  const file = await write([], ANVIL)
  assert.equal(optionOf(file, 'replica', 'masters'), optionOf(file, 'master', 'listen'))
  assert.equal(optionOf(file, 'replica', 'genesis'), join(dir, 'genesis.json'))
  assert.equal(optionOf(await write([], { isDev: true }), 'replica', 'masters'), undefined)
})

test('an edited file must follow the node that the flags select', async () => {
  const url = 'ws://127.0.0.1:8546'
  assert.equal(requireNodeIn(await write([], ANVIL), undefined), url)
  assert.equal(requireNodeIn(await write([]), url), url)
  assert.ok(requireNodeIn(await write([], { url: 'ipc:geth.ipc' }), 'ipc:geth.ipc'))
  for (const change of [{ chain: '1' }, { genesisPath: undefined }, { url: 'ws://node.test:8546' }]) {
    const file = await write([], { ...ANVIL, ...change })
    for (const flag of [undefined, 'ws://127.0.0.1:9546'])
      assert.throws(() => requireNodeIn(file, flag), { code: 'options/invalid' })
  }
})

test("nothing is written beside another cluster's file", async () => {
  await using scope = openScope('dev')
  writeFileSync(path, 'cluster: main')
  const values = completeOptions(parseOptions(devOptions, { args: [`--datadir=${dir}`], environment: {} }))
  const unused = () => assert.fail()
  await assert.rejects(startCluster(values, { log: silent, scope, step: unused, onFindings: unused }), {
    code: 'options/exists',
  })
  assert.deepEqual(readdirSync(dir), ['drover.yaml'])
})

test("a variable that the file refers to remains, and only masters get the node's URL", async (t) => {
  const url = 'wss://rpc.test/v2/hunter2'
  const text = (await write([], { url })).text.replace('NODE_RPC_URL', 'DROVER_CLIENT')
  const environment = { NODE_RPC_URL: url, DROVER_CLIENT: url, DROVER_PORT: '1' }
  t.mock.property(process, 'env', environment)
  const file = parseClusterFile(`${text}# port: \${DROVER_PORT}`, { path, environment })
  unsetOverrides(file)
  assert.deepEqual(Object.keys(environment), ['NODE_RPC_URL', 'DROVER_CLIENT'])
  for (const one of file.machines.flatMap(({ processes }) => processes))
    assert.deepEqual(withheldVariables(one), one.role === 'master' ? [] : Object.keys(environment))
})

test('describeSecret names the secret that the roles use', async (t) => {
  const file = await write([])
  t.mock.property(process, 'env', {})
  assert.equal(describeSecret(file), `${join(dir, 'secret')} (for --secret-file)`)
  process.env['DROVER_SECRET_FILE'] = '/mine'
  assert.equal(describeSecret(file), '/mine (for --secret-file)')
  process.env['DROVER_SECRET'] = 'hunter2'
  assert.equal(describeSecret(file), 'in DROVER_SECRET')
})

test('readEditedFile rejects a directory', () => {
  assert.throws(() => readEditedFile(dir), { code: 'options/exists' })
})
