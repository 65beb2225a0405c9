/**
 * Loads the dashboard's static files from the package. They are read once at startup, so the HTML and its
 * script always come from the same release.
 */
import { readdirSync, readFileSync } from 'node:fs'
import { extname } from 'node:path'
import type { PageFile } from '#dashboard/page/handler.ts'

const FOLDER = new URL('../../../web/', import.meta.url)

const TYPES: Readonly<Record<string, string>> = {
  '.html': 'text/html; charset=utf-8',
  '.css': 'text/css; charset=utf-8',
  '.js': 'text/javascript; charset=utf-8',
  '.svg': 'image/svg+xml',
}

/** Reads the static files and returns them keyed by URL path. */
export function readWebFiles(): ReadonlyMap<string, PageFile> {
  const files = readdirSync(FOLDER).flatMap((name): (readonly [string, PageFile])[] => {
    const type = TYPES[extname(name)]
    const path = name === 'index.html' ? '/' : `/${name}`
    return type === undefined ? [] : [[path, { type, body: readFileSync(new URL(name, FOLDER)) }]]
  })
  return new Map(files)
}
