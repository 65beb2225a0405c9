import assert from 'node:assert/strict'
import test from 'node:test'
import { isTracingEnabled, readSampleRatio } from './traces.ts'

const ENDPOINT = 'http://127.0.0.1:4318'

test('isTracingEnabled needs an endpoint, from the flag or from a standard variable', () => {
  assert.equal(isTracingEnabled(undefined, {}), false)
  assert.equal(isTracingEnabled(undefined, { OTEL_EXPORTER_OTLP_ENDPOINT: '' }), false)
  assert.equal(isTracingEnabled(ENDPOINT, {}), true)
  assert.equal(isTracingEnabled(undefined, { OTEL_EXPORTER_OTLP_ENDPOINT: ENDPOINT }), true)
  assert.equal(isTracingEnabled(undefined, { OTEL_EXPORTER_OTLP_TRACES_ENDPOINT: ENDPOINT }), true)
})

test('isTracingEnabled honours the variables that disable tracing, unless the flag is given', () => {
  for (const off of [{ OTEL_SDK_DISABLED: 'TRUE' }, { OTEL_TRACES_EXPORTER: 'none' }]) {
    assert.equal(isTracingEnabled(undefined, { OTEL_EXPORTER_OTLP_ENDPOINT: ENDPOINT, ...off }), false)
    assert.equal(isTracingEnabled(ENDPOINT, off), true)
  }
})

test('isTracingEnabled rejects an endpoint that is not an HTTP URL, and names its source', () => {
  assert.throws(() => isTracingEnabled('collector:4318', {}), /--otlp-endpoint must be an http/)
  assert.throws(
    () => isTracingEnabled(undefined, { OTEL_EXPORTER_OTLP_ENDPOINT: '127.0.0.1:4318' }),
    /OTEL_EXPORTER_OTLP_ENDPOINT must be an http/,
  )
})

test('readSampleRatio accepts a number from 0 to 1, and traces everything by default', () => {
  const read = (text: string | undefined) => readSampleRatio({ OTEL_TRACES_SAMPLER_ARG: text })
  assert.deepEqual(['0', '0.25', '1', '', undefined].map(read), [0, 0.25, 1, 1, 1])
  for (const text of ['100', '-0.5', '1%']) assert.throws(() => read(text), /from 0 to 1/)
})
