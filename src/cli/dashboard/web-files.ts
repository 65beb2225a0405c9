/** The files of the dashboard's page, as the package has them. They are read once: a page and its script always fit each other. */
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

/** By path. */
export function readWebFiles(): ReadonlyMap<string, PageFile> {
  const files = readdirSync(FOLDER).flatMap((name): (readonly [string, PageFile])[] => {
    const type = TYPES[extname(name)]
    const path = name === 'index.html' ? '/' : `/${name}`
    return type === undefined ? [] : [[path, { type, body: readFileSync(new URL(name, FOLDER)) }]]
  })
  return new Map(files)
}
