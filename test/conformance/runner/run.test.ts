import assert from 'node:assert/strict'
import test from 'node:test'
import { needs, testData } from '#test/support/prerequisites.ts'
import { createResultSchemas, readResultSchemas } from './result-schemas.ts'
import { type RunOptions, runRecording, runSuite } from './run.ts'
import { parseRecording, readRecording, suiteFiles } from './suite.ts'

const SUITE = testData('execution-apis')
const schemas = createResultSchemas(
  [
    {
      name: 'eth_x',
      result: {
        schema: {
          type: 'array',
          items: { anyOf: [{ type: 'null' }, { $ref: '#/components/schemas/uint' }] },
        },
      },
    },
    { name: 'eth_y', result: { schema: { $ref: '#/components/schemas/Elsewhere' } } },
  ],
  { uint: { type: 'string', pattern: '^0x(0|[1-9a-f][0-9a-f]*)$' } },
)
const ofShape = (method: string, response: string) =>
  parseRecording(`// speconly: shape\n>> {"id":1,"method":"${method}"}\n<< ${response}`)
const respondingWith = (response: string, more: Partial<RunOptions> = {}): RunOptions => ({
  endpoint: { send: async () => response },
  schemas,
  ...more,
})

test('a shape-only file checks results against their schema and errors against the recording', async () => {
  const recording = ofShape('eth_x', '{"id":1,"result":["0x1"]}')
  const kind = async (response: string): Promise<string> =>
    (await runRecording(recording, respondingWith(response))).kind
  assert.equal(await kind('{"id":1,"result":["0x2",null]}'), 'passed')
  assert.equal(await kind('{"id":1,"result":["0x02"]}'), 'failed')
  assert.equal(await kind('{"id":1,"result":{}}'), 'failed')
  assert.equal(await kind('{"id":1}'), 'failed')
  assert.equal(await kind('{"id":1,"error":{"code":1,"message":""}}'), 'failed')
  assert.equal(await kind('no JSON'), 'failed')
  const rejected = ofShape('eth_x', '{"id":1,"error":{"code":3,"message":"a"}}')
  assert.equal(
    (await runRecording(rejected, respondingWith('{"id":1,"error":{"code":3,"message":"b"}}'))).kind,
    'passed',
  )
  assert.equal(
    (await runRecording(rejected, respondingWith('{"id":1,"error":{"code":4,"message":"a"}}'))).kind,
    'failed',
  )
})

test('a method without a schema fails, a foreign reference matches, and without a description the file is skipped', async () => {
  const response = '{"id":1,"result":[]}'
  assert.equal((await runRecording(ofShape('eth_z', response), respondingWith(response))).kind, 'failed')
  assert.equal((await runRecording(ofShape('eth_y', response), respondingWith(response))).kind, 'passed')
  assert.equal(
    (await runRecording(ofShape('eth_x', response), respondingWith(response, { schemas: undefined }))).kind,
    'skipped',
  )
})

test('recorded responses pass, and responses with one changed character fail', {
  ...needs('execution-apis', 'execution-apis-schema'),
}, async () => {
  const files = suiteFiles(SUITE)
  assert.ok(files.length > 100)
  const described = readResultSchemas(testData('execution-apis-schema'))
  const recorded = new Map(
    files.flatMap((file) =>
      readRecording(SUITE, file).exchanges.map((one) => [one.request, one.response ?? '']),
    ),
  )
  const responded = { send: async (request: string) => recorded.get(request) ?? '' }
  const counts = await runSuite(
    { dir: SUITE, files },
    { endpoint: responded, schemas: described },
    (file, verdict) => assert.equal(verdict.kind, 'passed', `${file} ${JSON.stringify(verdict)}`),
  )
  assert.equal(counts.passed, files.length)

  const changed = {
    send: async (request: string) => (recorded.get(request) ?? '').replace(/"id":(\d)/, '"id":1$1'),
  }
  for (const file of files) {
    const recording = readRecording(SUITE, file)
    if (recording.specOnly) continue
    assert.equal(
      (await runRecording(recording, { endpoint: changed, schemas: described })).kind,
      'failed',
      file,
    )
  }
})
