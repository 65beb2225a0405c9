import assert from 'node:assert/strict'
import test from 'node:test'
import { defineCommand, readSources, rejectFlagsWithout } from './command.ts'

const commandWith = (name: string, flag: string) =>
  defineCommand({
    name,
    description: '',
    examples: [],
    options: { value: { flag, type: 'text', help: '' } },
    async run() {},
  })
const serve = commandWith('feed serve', 'port')

/** Returns the names of the commands that were loaded. */
async function read(args: readonly string[], environment: Record<string, string> = {}): Promise<string[]> {
  const loaded: string[] = []
  const registry = [commandWith('dev', 'block-time'), commandWith('feed inspect', 'limit')].map(
    (command) => ({
      name: command.name,
      summary: '',
      load: async () => (loaded.push(command.name), command),
    }),
  )
  await readSources(serve, { args, environment }, registry)
  return loaded
}

test('readSources loads other commands only to look up their variables, siblings first', async () => {
  assert.deepEqual(
    await read(['--port', '1'], {
      DROVER_PORT: '2',
      DROVER_TEST_DATA: '',
      DROVER_RETH: '',
      DROVER_PROXYD: '',
      RUNTIME: '',
    }),
    [],
  )
  assert.deepEqual(await read([], { DROVER_LIMIT: '1' }), ['feed inspect'])
  assert.deepEqual(await read([], { DROVER_BLOCK_TIME: '1s' }), ['feed inspect', 'dev'])
})

test('readSources suggests a name for a mistyped variable', async () => {
  await assert.rejects(read([], { DROVER_BLOCKTIME: '1s' }), /did you mean "DROVER_BLOCK_TIME"/)
})

test('readSources rejects an operand of a command that takes none', async () => {
  await assert.rejects(read(['stray']), { code: 'options/unknown', message: /'stray'/ })
})

test('rejectFlagsWithout rejects a flag outside its mode, but not a shared variable', () => {
  const { options } = serve
  assert.throws(() => rejectFlagsWithout('--watch', false, { options, origins: { value: 'flag' } }), {
    message: '--port requires --watch',
  })
  rejectFlagsWithout('--watch', true, { options, origins: { value: 'flag' } })
  rejectFlagsWithout('--watch', false, { options, origins: { value: 'environment' } })
})
