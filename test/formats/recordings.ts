/**
 * Reads and appends to `testdata/FORMAT-VERSION.txt`. Each line has one part of a sample: its name, an encoding, and
 * the bytes. Short text stays legible, and long parts are compressed.
 */
import { appendFileSync, readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { brotliCompressSync, brotliDecompressSync } from 'node:zlib'
import type { Parts } from './sample.ts'

const UNCOMPRESSED_BYTES_MAX = 1_500
const TEXT = /^(?!.*\\)[ -~\n]*(?<! )$/s

export interface Recordings {
  readonly format: string
  readonly version: number
  readonly samples: ReadonlyMap<string, Parts>
}

export function readRecordings(folder: string): Recordings[] {
  return readdirSync(folder).map((file) => {
    const [, format = file, version] = /^(\w+)-(\d+)\.txt$/.exec(file) ?? []
    const samples = new Map<string, Parts>()
    for (const line of readFileSync(join(folder, file), 'latin1').split(/\r?\n/).filter(Boolean)) {
      const [, name = line, part = '', encoding, text = ''] =
        /^([^ /]+)\/?(\S*) (\w+) ?(.*)$/.exec(line) ?? []
      samples.set(name, { ...samples.get(name), [part]: new Uint8Array(decode(encoding, text)) })
    }
    return { format, version: Number(version), samples }
  })
}

export function appendRecording(file: string, name: string, parts: Parts): void {
  const lines = Object.entries(parts).map(
    ([part, bytes]) => `${part ? `${name}/${part}` : name} ${encode(bytes)}\n`,
  )
  appendFileSync(file, lines.join(''))
}

/** Returns the bytes as a line of the file would show them, but never compressed. */
export function showBytes(bytes: Uint8Array): string {
  const text = Buffer.from(bytes).toString('latin1')
  return TEXT.test(text)
    ? `text ${text.replaceAll('\n', '\\n')}`.trimEnd()
    : `hex ${Buffer.from(bytes).toString('hex')}`
}

function encode(bytes: Uint8Array): string {
  return bytes.length > UNCOMPRESSED_BYTES_MAX
    ? `brotli ${brotliCompressSync(bytes).toString('base64')}`
    : showBytes(bytes)
}

function decode(encoding: string | undefined, text: string): Uint8Array {
  if (encoding === 'text') return Buffer.from(text.replaceAll('\\n', '\n'), 'latin1')
  if (encoding === 'hex') return Buffer.from(text, 'hex')
  if (encoding === 'brotli') return brotliDecompressSync(Buffer.from(text, 'base64'))
  throw new Error(`a recording has the unknown encoding ${encoding}`)
}
