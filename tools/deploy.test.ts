/**
 * Checks that everything the files in deploy/ refer to exists: flags, variables, hosts, volumes and
 * directories.
 */
import assert from 'node:assert/strict'
import { globSync, readFileSync } from 'node:fs'
import { basename, join, matchesGlob } from 'node:path'
import test from 'node:test'
import { build } from 'esbuild'
import { type Command, loadCommands } from '#cli/shared/command.ts'
import { registry } from '#cli/commands.ts'
import { environmentName, parseOptions } from '#cli/shared/options/parse.ts'
import { parseYaml } from './yaml.ts'

const deploy = join(import.meta.dirname, '..', 'deploy')
const read = (name: string): string => readFileSync(join(deploy, name), 'utf8')
const BIN = '/usr/bin/env drover'
/** The directory that the official image's user can write to. A volume elsewhere would belong to root. */
const KAFKA_DATA = '/var/lib/kafka/data'
/** `HOST:PORT`, also in a URL or a list. */
const ADDRESSES = /(?<=^|[/,@])([a-z][\w.-]*):\d+/g

interface Service {
  readonly image?: string
  readonly command?: readonly string[]
  readonly environment?: Readonly<Record<string, string>>
  readonly volumes?: readonly string[]
  readonly extra_hosts?: readonly string[]
  readonly depends_on?: readonly string[]
}
const { services, volumes } = parseYaml(read('compose.yaml')) as {
  readonly services: Readonly<Record<string, Service>>
  readonly volumes: Readonly<Record<string, unknown>>
}
const commands = await loadCommands(registry)

/**
 * Parses the arguments after `drover`.
 *
 * @throws Fault if an option is unknown, invalid or missing
 */
function checkCommand(words: readonly string[], environment: Readonly<Record<string, string>>): Command {
  const command = commands.find(({ name }) => words.slice(0, name.split(' ').length).join(' ') === name)
  assert.ok(command !== undefined, `unknown command ${words[0]}`)
  const args = words.slice(command.name.split(' ').length)
  const { operands } = parseOptions(command.options, { args, environment })
  assert.deepEqual(operands, [])
  const own = Object.values(command.options).map(({ flag }) => environmentName(flag))
  for (const name of Object.keys(environment)) assert.ok(own.includes(name), `${words[0]} reads no ${name}`)
  return command
}

const isDrover = ({ image }: Service): boolean => image === undefined
const hostsIn = (texts: readonly string[]): string[] =>
  texts.flatMap((text) => [...text.matchAll(ADDRESSES)].map(([, host]) => host as string))

test('each compose service uses only options and variables that its command accepts', () => {
  const drover = Object.values(services).filter(isDrover)
  assert.equal(drover.length, 5)
  for (const { command = [], environment = {} } of drover) checkCommand(command, environment)
})

test('each host, volume and dependency of the compose services exists', () => {
  for (const [name, service] of Object.entries(services)) {
    const extra = (service.extra_hosts ?? []).map((line) => line.split(':')[0])
    const known = [...Object.keys(services), ...extra]
    const values = [...(service.command ?? []), ...Object.values(service.environment ?? {})]
    for (const host of hostsIn(values))
      assert.ok(known.includes(host), `${name} uses the host ${host}, which does not exist`)
    for (const other of service.depends_on ?? []) assert.ok(known.includes(other), `${name} needs ${other}`)
    const mounted = (service.volumes ?? []).map((volume) => volume.split(':') as [string, string])
    for (const [source] of mounted)
      assert.ok(source.startsWith('.') || source in volumes, `${name} mounts ${source}`)
    for (const flag of ['--datadir', '--genesis']) {
      const path = service.command?.[service.command.indexOf(flag) + 1]
      if (service.command?.includes(flag))
        assert.ok(
          mounted.some(([, target]) => target === path),
          `${name} has no ${path}`,
        )
    }
  }
  const feeds = Object.values(services).flatMap(({ command = [] }) =>
    command.filter((word) => word.startsWith('kafka:')),
  )
  assert.deepEqual(hostsIn(feeds.slice(0, 1)), ['kafka1', 'kafka2', 'kafka3'])
  const used = Object.values(services)
    .flatMap((service) => service.volumes ?? [])
    .map((line) => line.split(':')[0])
  for (const volume of Object.keys(volumes))
    assert.ok(used.includes(volume), `no service uses the volume ${volume}`)
})

test('each compose broker is in the quorum, advertises its own name, and writes its log to a writable volume', () => {
  const brokers = Object.entries(services).filter(([, { image }]) => image?.startsWith('apache/kafka:'))
  assert.equal(brokers.length, 3)
  for (const [name, { environment = {}, volumes: mounted = [] }] of brokers) {
    const { CLUSTER_ID, KAFKA_NODE_ID, KAFKA_CONTROLLER_QUORUM_VOTERS, KAFKA_ADVERTISED_LISTENERS } =
      environment
    assert.equal(Buffer.from(CLUSTER_ID ?? '', 'base64url').length, 16)
    assert.equal(KAFKA_ADVERTISED_LISTENERS, `PLAINTEXT://${name}:9092`)
    assert.ok(KAFKA_CONTROLLER_QUORUM_VOTERS?.split(',').includes(`${KAFKA_NODE_ID}@${name}:9093`))
    assert.equal(environment['KAFKA_LOG_DIRS'], KAFKA_DATA)
    assert.deepEqual(mounted, [`${name}:${KAFKA_DATA}`])
  }
  for (const each of ['KAFKA_CONTROLLER_QUORUM_VOTERS', 'CLUSTER_ID'])
    assert.equal(new Set(brokers.map(([, { environment }]) => environment?.[each])).size, 1, each)
})

const units = globSync('systemd/*.service', { cwd: deploy })
for (const unit of units)
  test(`${basename(unit)} uses only valid options, and variables that its environment file defines`, () => {
    const text = read(unit)
    const [, role = ''] = /drover-(\w+)/.exec(unit) ?? []
    const lines = [...text.matchAll(/^Exec(?:Start|Stop)=-?(.*)$/gm)].map(([, line]) => line as string)
    assert.ok(lines.length > 0)
    assert.match(text, new RegExp(`^EnvironmentFile=/etc/drover/${role}\\.env$`, 'm'))
    const given = [...read(`systemd/${role}.env`).matchAll(/^(#?)([A-Z_]+)=(.*)$/gm)] // # marks an optional variable
    const values = new Map(
      given.map(([, off, name, value]) => [name as string, off === '#' ? '1' : (value as string)]),
    )
    const own = Object.fromEntries([...values].filter(([name]) => name.startsWith('DROVER_')))
    for (const line of lines) {
      const args = line.slice(line.indexOf(`${BIN} `) + BIN.length + 1).split(' ')
      const filled = args.map((word) =>
        word.replaceAll('%i', '1').replaceAll(/\$\{(\w+)\}/g, (_, name: string) => {
          const value = values.get(name)
          assert.ok(value !== undefined, `${role}.env has no ${name}`)
          return value
        }),
      )
      const { options } = checkCommand(filled, args[0] === role ? own : {})
      for (const { flag, secret } of Object.values(options))
        assert.ok(secret === undefined || !args.includes(`--${flag}`), `ps would show --${flag}`)
    }
    const [, folder] = /^StateDirectory=(.*)$/m.exec(text) ?? []
    assert.equal(folder, `drover-${role}`, 'roles may run as different users')
    assert.ok(values.get('DATA')?.startsWith(`/var/lib/${folder}/`) ?? true, 'DATA is read-only')
    for (const name of values.keys())
      assert.ok(name.startsWith('DROVER_') || text.includes(`\${${name}}`), `no command reads ${name}`)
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
