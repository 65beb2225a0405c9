/**
 * Replays the recorded exchanges of execution-apis for all methods that a replica serves. The store is built
 * by executing the suite's own chain. `npm run conformance` runs the same files against real processes.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import { fromUtf8, joinParts, utf8 } from '#base/lib/bytes.ts'
import { createMethods } from '#replica/rpc/methods/methods.ts'
import { needs, testData } from '#test/support/prerequisites.ts'
import { readResultSchemas } from '#test/conformance/runner/result-schemas.ts'
import { runRecording } from '#test/conformance/runner/run.ts'
import { readRecording, suiteFiles } from '#test/conformance/runner/suite.ts'
import { SUITE, suiteRpcHandler } from './suite-handler.ts'

const FILES_MIN = 80

test(
  'a replica returns the recorded responses of execution-apis',
  needs('execution-apis', 'execution-apis-schema'),
  async (t) => {
    const { handle } = suiteRpcHandler()
    const endpoint = {
      async send(request: string): Promise<string> {
        const got = await handle(utf8(request), { signal: new AbortController().signal })
        assert.ok('items' in got)
        const [item] = got.items
        // There is no master to query for unknown transactions, so use the replica's own response.
        if (item?.kind === 'responded') return item.json
        if (item?.kind === 'encoded') return fromUtf8(joinParts(item.parts))
        return item?.kind === 'forward' ? item.otherwise : assert.fail(JSON.stringify(item))
      },
    }
    const schemas = readResultSchemas(testData('execution-apis-schema'))
    const mine = new Set(createMethods('').keys())
    const files = suiteFiles(SUITE).filter((file) => mine.has(file.split('/')[0] ?? ''))
    assert.ok(files.length >= FILES_MIN, `${files.length} files`)
    for (const file of files)
      await t.test(file, async () => {
        const verdict = await runRecording(readRecording(SUITE, file), { endpoint, schemas })
        assert.deepEqual(verdict, { kind: 'passed' })
      })
  },
)
