package plans

// The tests are in an external package, because package metatest imports this one. These names are only for them.

const MaxHeld = maxHeld
