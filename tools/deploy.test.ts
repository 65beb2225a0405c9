/** Checks that the systemd units and the image refer only to what exists. test/e2e/deploy/ covers Helm and Compose. */
import assert from 'node:assert/strict'
import { globSync, readFileSync } from 'node:fs'
import { join, matchesGlob } from 'node:path'
import test from 'node:test'
import { build } from 'esbuild'
import { parseClusterFile } from '#service/cluster-file/cluster-file.ts'
import { ROLES } from '#service/cluster-file/layout.ts'
import { loadCommands } from '#cli/command.ts'
import { registry } from '#cli/commands.ts'

const deploy = join(import.meta.dirname, '..', 'deploy')
const read = (name: string): string => readFileSync(join(deploy, name), 'utf8')
const commands = await loadCommands(registry)
const CLUSTER_FILE = `
cluster: test
chain: mainnet
machines: { node1: { address: 127.0.0.1, roles: [master, replica, gateway, dashboard] } }
feed: { embedded: node1, trimSecretFile: trim-secret }
snapshots: { url: /mnt/snapshots }
master: { client: ws://127.0.0.1:8546 }
`

/** Returns the values of a key in a unit and its drop-ins, as systemd reads them for one instance. */
function valuesOf(key: string, unit: string): string[] {
  const [, role] = unit.split('@')
  const files = [
    `systemd/${unit.replace(/@.*/, '@')}.service`,
    ...globSync(`systemd/${unit}.service.d/*`, { cwd: deploy }),
  ]
  const lines = files.flatMap((file) => read(file).match(new RegExp(`(?<=^${key}=).*`, 'gm')) ?? [])
  return lines.map((line) => line.replaceAll('%i', role ?? ''))
}

const { machines } = parseClusterFile(CLUSTER_FILE, { path: '/etc/drover/drover.yaml', environment: {} })
const processes = machines.flatMap((machine) => machine.processes)

/** Returns the units that can run a role. */
function unitsOf(role: string): string[] {
  const hasInstance = ROLES.some((one) => one === role)
  return [role === 'master' ? 'drover-master' : 'drover', ...(hasInstance ? [`drover@${role}`] : [])]
}

test("no other role has the master's user, its directory or the address of its node", () => {
  assert.match(valuesOf('ExecStart', 'drover').join(), / --roles except-master /)
  assert.match(valuesOf('ExecStart', 'drover-master').join(), / --roles master /)
  for (const { role, options } of processes)
    for (const unit of unitsOf(role)) {
      const isMaster = role === 'master'
      assert.equal(valuesOf('User', unit).at(-1), isMaster ? 'drover-master' : 'drover', unit)
      assert.equal(/drover(\/master)?( |$)/.test(valuesOf('StateDirectory', unit).join(' ')), isMaster, unit)
      assert.equal('client' in options, isMaster, role)
    }
})

test('each systemd unit runs commands and flags that exist, and may write the directories of its roles', () => {
  assert.equal(processes.length, 7)
  for (const { role, command: started, options } of processes)
    for (const instance of unitsOf(role)) {
      const lines = valuesOf('Exec(?:Start|Stop)', instance)
      assert.ok(lines.length > 0)
      for (const [, , name, ...args] of lines.map((line) => line.split(' '))) {
        const command = commands.find((one) => one.name === name) ?? assert.fail(`unknown command ${name}`)
        const flags = Object.values(command.options).map(({ flag }) => `--${flag}`)
        for (const arg of args)
          assert.ok(!arg.startsWith('--') || flags.includes(arg), `${name} has no ${arg}`)
      }
      const writable = valuesOf('StateDirectory', instance).flatMap((line) => line.split(' '))
      const used = Object.entries(options).filter(([flag]) => flag.endsWith('dir'))
      for (const [flag, { text }] of used)
        assert.ok(
          writable.some((folder) => `${text}/`.startsWith(`/var/lib/${folder}/`)) ||
            !commands.some(
              (one) => one.name === started && Object.values(one.options).some((spec) => spec.flag === flag),
            ),
          `${role} cannot write to ${text}`,
        )
    }
})

test('.dockerignore admits every file that the image build copies or bundles', async () => {
  const { metafile } = await build({
    absWorkingDir: join(deploy, '..'),
    entryPoints: ['tools/release/bundle.ts', 'src/cli/main.ts'],
    bundle: true,
    format: 'esm',
    platform: 'node',
    outdir: 'unwritten',
    write: false,
    metafile: true,
    external: ['esbuild', '@aws-sdk/*', '@platformatic/*', '@node-rs/*', 'lmdb'],
  })
  const given = read('../.dockerignore').match(/(?<=^!).*/gm) ?? []
  const isGiven = (file: string): boolean =>
    file.startsWith('node_modules/') || given.some((glob) => matchesGlob(file, `${glob}{,/**}`))
  const copied = [...read('../Containerfile').matchAll(/^COPY (?!--from|\. )(.*) \S+$/gm)].flatMap(
    ([, sources = '']) => sources.split(' '),
  )
  assert.deepEqual(
    [...copied, ...Object.keys(metafile.inputs)].filter((file) => !isGiven(file)),
    [],
  )
})
