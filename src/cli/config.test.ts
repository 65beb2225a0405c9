import assert from 'node:assert/strict'
import test from 'node:test'
import { registry } from './commands.ts'
import { Fault } from '#base/lib/fault.ts'
import { type Command, loadCommands } from './command.ts'
import { showConfig } from './config.ts'

const commands = await loadCommands(registry)
const gateway = commands.find(({ name }) => name === 'gateway') as Command

test('showConfig reports the value and origin of every option, and redacts secrets', () => {
  const shown = showConfig(gateway, {
    args: ['--port', '9000', '--secret', 'tell nobody'],
    environment: { DROVER_MAX_REQUEST_SIZE: '1MiB' },
    file: { masters: { text: 'm:1', source: 'drover.yaml:7' } },
  })
  const of = (name: string) => {
    const { value, origin } = shown.options.find((option) => option.name === name) ?? assert.fail(name)
    return [value, origin]
  }
  assert.equal(shown.options.length, Object.keys(gateway.options).length)
  assert.deepEqual(of('port'), [9000, 'flag'])
  assert.deepEqual(of('bodyBytesMax'), [1_048_576, 'environment'])
  assert.deepEqual(of('masters'), [['m:1'], 'cluster file'])
  assert.equal(shown.options.find(({ name }) => name === 'masters')?.source, 'drover.yaml:7')
  assert.deepEqual(of('host'), ['127.0.0.1', 'default'])
  assert.deepEqual(of('replicas'), [[], 'default'])
  assert.deepEqual(of('secret'), ['••••', 'flag'])
  assert.ok(!JSON.stringify(shown).includes('tell nobody'))
})

test('showConfig marks a missing required option', () => {
  const master = commands.find(({ name }) => name === 'master') as Command
  const { options } = showConfig(master, { args: [], environment: {} })
  const client = options.find(({ name }) => name === 'clientUrl')
  assert.deepEqual([client?.value, client?.origin], [null, 'required'])
})

test('showConfig lists configurable limits with their effective values, along with fixed limits', () => {
  const { limits } = showConfig(gateway, { args: ['--max-request-size', '2MiB'], environment: {} })
  const body = limits.find(({ name }) => name === 'bodyBytesMax')
  assert.deepEqual([body?.value, body?.flag], [2_097_152, '--max-request-size'])
  const depth = limits.find(({ name }) => name === 'bodyDepthMax')
  assert.deepEqual([depth?.value, depth?.flag], [128, null])
})

test('every limit of every command describes the effect of exceeding it', () => {
  const all = commands.flatMap((command) => showConfig(command, { args: [], environment: {} }).limits)
  assert.ok(all.length > 40)
  for (const { name, value, what, over } of all) {
    assert.ok(Number.isSafeInteger(value), name)
    assert.ok(what.length > 5 && over.length > 5, name)
  }
})

test('showConfig rejects options that the command itself would reject', () => {
  const fault = (args: string[]): string => {
    try {
      showConfig(gateway, { args, environment: {} })
    } catch (error) {
      if (error instanceof Fault) return error.code
      throw error
    }
    return 'none'
  }
  assert.equal(fault(['--prot', '1']), 'options/unknown')
  assert.equal(fault(['--port', 'x']), 'options/invalid')
})
