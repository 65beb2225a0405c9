/**
 * The conformance runner: replays recorded requests against an endpoint, one at a time, and checks each
 * response.
 */
import { firstDifference, parseExactly, shown } from './compare.ts'
import type { ResultSchemas } from './result-schemas.ts'
import { readRecording, type Recording } from './suite.ts'

export type Verdict =
  | { readonly kind: 'passed' }
  | { readonly kind: 'failed'; readonly reason: string }
  /** The file cannot be checked in this setup. */
  | { readonly kind: 'skipped'; readonly reason: string }

export interface Counts {
  readonly passed: number
  readonly failed: number
  readonly skipped: number
}

export interface Endpoint {
  /** Sends a request and returns the text of the response. */
  send(request: string): Promise<string>
}

export interface RunOptions {
  readonly endpoint: Endpoint
  /** Undefined without an OpenRPC description. Shape-only files are then skipped. */
  readonly schemas: ResultSchemas | undefined
  /**
   * Returns the reason why a method cannot be tested at this endpoint, if any. Files that call it are
   * skipped.
   */
  readonly skipReason?: ((method: string) => string | undefined) | undefined
}

export async function runSuite(
  { dir, files }: { readonly dir: string; readonly files: readonly string[] },
  options: RunOptions,
  report: (file: string, verdict: Verdict) => void,
): Promise<Counts> {
  const counts = { passed: 0, failed: 0, skipped: 0 }
  for (const file of files) {
    const verdict = await runFile(dir, file, options)
    counts[verdict.kind]++
    report(file, verdict)
  }
  return counts
}

async function runFile(dir: string, file: string, options: RunOptions): Promise<Verdict> {
  try {
    return await runRecording(readRecording(dir, file), options)
  } catch (error) {
    return { kind: 'failed', reason: (error as Error).message }
  }
}

export async function runRecording(
  { specOnly, exchanges }: Recording,
  { endpoint, schemas, skipReason }: RunOptions,
): Promise<Verdict> {
  if (exchanges.length === 0) return { kind: 'skipped', reason: 'it contains no requests' }
  for (const { request } of exchanges) {
    const reason = skipReason?.(String((JSON.parse(request) as { method?: unknown }).method))
    if (reason !== undefined) return { kind: 'skipped', reason }
  }
  if (specOnly && schemas === undefined)
    return { kind: 'skipped', reason: 'it only checks the shape, and there is no OpenRPC description' }
  for (const [i, { request, response }] of exchanges.entries()) {
    const text = await endpoint.send(request)
    if (response === undefined) continue
    const reason =
      specOnly && schemas !== undefined ? shape(request, response, text, schemas) : exact(response, text)
    if (reason !== undefined)
      return { kind: 'failed', reason: exchanges.length > 1 ? `request ${i + 1}: ${reason}` : reason }
  }
  return { kind: 'passed' }
}

function exact(response: string, text: string): string | undefined {
  let got: unknown
  try {
    got = parseExactly(text)
  } catch {
    return `the response is not JSON: ${text.slice(0, TEXT_SHOWN)}`
  }
  const expected = parseExactly(response)
  const rejection = has('result', expected) && has('error', got) ? got.error : undefined
  return rejection === undefined
    ? firstDifference(expected, got)
    : `expected a result, got the error ${shown(rejection)}`
}

function has<Key extends string>(key: Key, value: unknown): value is Record<Key, unknown> {
  return typeof value === 'object' && value !== null && Object.hasOwn(value, key)
}

/** Compares an error with the recorded one, but a result only with its schema. */
function shape(request: string, response: string, text: string, schemas: ResultSchemas): string | undefined {
  let got: unknown
  try {
    got = JSON.parse(text)
  } catch {
    return `the response is not JSON: ${text.slice(0, TEXT_SHOWN)}`
  }
  if (typeof got !== 'object' || got === null || Array.isArray(got) || has('error', got))
    return exact(response, text)
  const { method } = JSON.parse(request) as { method: string }
  if (!has('result', got)) return 'result: missing from the response'
  const wrong = schemas.check(method, got.result)
  return wrong === undefined ? undefined : `result: ${wrong}`
}
const TEXT_SHOWN = 160
