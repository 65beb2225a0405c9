#!/usr/bin/env node
// The part of solc's command line that forge uses. npm has the compiler only as a library.
const { readFileSync } = require('node:fs')
const solc = require('solc')

if (process.argv.includes('--version')) console.log(`solc\nVersion: ${solc.version()}`)
else console.log(solc.compile(readFileSync(0, 'utf8')))
