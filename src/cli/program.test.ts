import assert from 'node:assert/strict'
import test from 'node:test'
import type { OptionSpec } from '#base/lib/options.ts'
import { MACHINE_KEYS, SECTIONS, TOP_KEYS } from '#service/cluster-file/layout.ts'
import { registry } from './commands.ts'
import { helpOrVersion, requireCommand } from './program.ts'
import { loadCommands, readSources } from './command.ts'
import { configOption, machineOption, readsDefaultFile } from '#service/options/flags.ts'
import { parseOptions, resolveOptions } from '#service/options/parse.ts'
import { describeCommit, ownBuild } from '#service/runtime/release.ts'
import { defaultsOf } from '#base/lib/testing/option-defaults.ts'

const commands = await loadCommands(registry)
const output = async (line: string, from = registry): Promise<string> =>
  (await helpOrVersion(line.split(' ').filter(Boolean), from)) ?? assert.fail(`"${line}" would run a command`)
const flagsIn = (help: string): string[] =>
  [...help.matchAll(/^ {2}--([\w-]+)/gm)].map(([, flag = '']) => flag)

function assertFits(help: string): void {
  assert.deepEqual(
    help.split('\n').filter((line) => line.length > 80),
    [],
  )
}

test('drover --help fits in 30 lines of 80 columns, names every command and loads none', async () => {
  const unloadable = registry.map((entry) => ({
    ...entry,
    load: () => assert.fail(`${entry.name} was loaded`),
  }))
  const help = await output('--help', unloadable)
  assertFits(help)
  assert.ok(help.trimEnd().split('\n').length <= 30)
  for (const { name } of registry) {
    const [first = '', second] = name.split(' ')
    assert.match(help, new RegExp(`\\s${first}[\\s,]`))
    assert.match(await output('--help-all', unloadable), new RegExp(`^ {2}${first} +[A-Z]`, 'm'))
    if (second === undefined) continue
    assert.match(await output(first, unloadable), new RegExp(`^ {2}${second} +[A-Z]`, 'm'))
    assertFits(await output(`help ${first}`, unloadable))
  }
  for (const line of ['', 'help', '-h']) assert.equal(await output(line), help)
})

test('every command shows examples and at most 15 options, and the rest with --help-all', async () => {
  for (const [i, { name, options, featured = [] }] of commands.entries()) {
    assert.equal(name, registry[i]?.name)
    const short = await output(`${name} --help`)
    const all = await output(`${name} --help-all`)
    const flags = Object.values(options).map(({ flag }) => flag)
    assertFits(short + all)
    assert.match(short, /^Examples:\n {2}\S/m, name)
    assert.ok(flagsIn(short).length <= 15, name)
    const ofFile = /^(init|dev)$/.test(name) ? [] : ['config', 'machine']
    assert.deepEqual(flagsIn(all).toSorted(), [...flags, ...ofFile].toSorted(), name)
    const required = Object.values(options).flatMap((spec) => (spec.required ? [spec.flag] : []))
    for (const flag of [...featured, ...required])
      assert.ok(flagsIn(short).includes(flag), `${name} --${flag}`)
    assert.equal(await output(`help ${name}`), short)
  }
})

test('there are at most 38 commands, and at most 167 options apart from limits', () => {
  // An option counts once, whichever commands take it and whatever its key in the cluster file is.
  const tables = [
    ...commands.map(({ options }) => options),
    TOP_KEYS,
    MACHINE_KEYS,
    ...Object.values(SECTIONS),
  ]
  const specs: OptionSpec[] = [
    ...tables.flatMap((table) => Object.values<OptionSpec>(table)),
    configOption,
    machineOption,
  ]
  const limits = specs.flatMap(({ flag, over }) => (over === undefined ? [] : flag))
  const { size } = new Set(specs.map(({ flag }) => flag).filter((flag) => !limits.includes(flag)))
  assert.ok(size <= 167, `${size} options: derive the new one, make it a constant, or remove another`)
  assert.ok(registry.length <= 38, `${registry.length} commands: extend an existing one, or remove another`)
})

test('a command reads the default cluster file unless it starts a member or needs no cluster', () => {
  assert.deepEqual(registry.flatMap(({ name }) => (readsDefaultFile(name) ? [] : name)).sort(), [
    ...['completion', 'config show', 'control serve', 'dashboard', 'dev', 'feed serve', 'gateway'],
    ...['init', 'master', 'replica'],
  ])
})

test('every example is a valid command line', async () => {
  for (const example of commands.flatMap(({ examples }) => examples)) {
    if (/completion|config show|--config/.test(example)) continue // they pass their operands on, or need a file
    const [, ...argv] = example.replaceAll('\\\n', '').match(/'[^']*'|\S+/g) ?? []
    const { entry, args } = requireCommand(argv, registry)
    const command = await entry.load()
    parseOptions(command.options, await readSources(command, { args, environment: {} }, []))
  }
})

test('help texts begin with a capital, and mention only flags that exist', () => {
  const specs = [...commands.flatMap(({ options }) => Object.values(options)), configOption, machineOption]
  const known = new Set(specs.flatMap(({ flag }) => [`--${flag}`, `--no-${flag}`]))
  for (const { flag, help } of specs) assert.match(help, /^([A-Z]|geth|\w+:\/\/).*[^.]$/, flag)
  for (const text of [
    ...specs.map(({ help }) => help),
    ...commands.map((one) => one.summary + one.description),
  ])
    for (const flag of text.match(/--[a-z][\w-]*/g) ?? []) assert.ok(known.has(flag), text)
})

test('version, --version and -V print the release and its commit', async () => {
  for (const line of ['version', '--version', '-V'])
    assert.equal(await output(line), `drover ${ownBuild(describeCommit)}\n`)
})

test('--help after -- belongs to the other program', async () => {
  assert.equal(await helpOrVersion(['maintain', '--', 'geth', '--help'], registry), undefined)
  assert.equal(await output('gateway --port 1 -- replica --help'), await output('replica --help'))
})

test('a mistyped command gets a suggestion, whatever follows it', () => {
  for (const [line, message] of [
    ['repilca --id r1', "unknown command 'repilca'; did you mean replica?"],
    ['feed srve --datadir x', "unknown command 'srve'; did you mean serve?"],
    ['confg show replica', "unknown command 'confg'; did you mean config?"],
    ['xyzzy', "unknown command 'xyzzy'; see --help"],
    ['--secret=hunter2 replica', "unknown option '--secret'; see --help"],
  ] as const)
    assert.throws(() => requireCommand(line.split(' '), registry), { code: 'options/unknown', message })
})

test('every option of a role has a key in the cluster file, or is derived from the file', () => {
  const { tls, feed, control } = SECTIONS
  for (const role of ['master', 'replica', 'gateway', 'dashboard', 'feed'] as const) {
    const { options } = commands.find(({ name }) => name.replace(' serve', '') === role) ?? assert.fail(role)
    const keys = [TOP_KEYS, tls, feed, control, SECTIONS[role]].flatMap((table) =>
      Object.values<OptionSpec>(table),
    )
    const known = [...keys.map(({ flag }) => flag), 'feed', 'control', 'control-cache-dir']
    for (const { flag } of Object.values(options)) assert.ok(known.includes(flag), `${role} --${flag}`)
  }
})

test('the simulator and fixtures get the same defaults as the roles', () => {
  for (const { name, options } of commands.filter((one) => /^(master|replica|gateway)$/.test(one.name))) {
    const table = Object.fromEntries(Object.entries(options).filter(([, { required }]) => !required))
    assert.deepEqual(defaultsOf(table), resolveOptions(table, { args: [], environment: {} }).values, name)
  }
})

test('a command that takes one snapshot rejects a second one', async () => {
  for (const name of ['snapshot verify', 'snapshot restore']) {
    const command = commands.find((one) => one.name === name) ?? assert.fail(name)
    const read = (...args: string[]) =>
      readSources(command, { args, environment: {}, defaultPath: '' }, registry)
    await read('aa')
    await assert.rejects(read('aa', 'bb'), /unexpected argument 'bb'/)
  }
})
