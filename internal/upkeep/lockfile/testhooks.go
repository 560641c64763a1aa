package lockfile

import (
	"fmt"
	"os"
	"path/filepath"
)

// RemoveOf deletes the files of a process. It is for tests, whose databases never get another worker.
func RemoveOf(pid int) {
	if Dir() == "" {
		return
	}
	paths, _ := filepath.Glob(filepath.Join(Dir(), fmt.Sprintf("*-*-%d.*-*", pid))) // workers delete what remains
	for _, path := range paths {
		Death{path: path}.Forget()
	}
}

// Inode returns the part of a file's name that follows the process.
func Inode(path string) (string, error) {
	info, err := os.Stat(path)
	if err != nil {
		return "", err
	}
	return "+" + inode(info), nil
}
