// This file keeps testdata out of the module that users download, so that the tests can tell that module from a clone.
module github.com/rebasejobs/rebase/internal/test/interop/compat/testdata
