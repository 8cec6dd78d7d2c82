package server

import "golang.org/x/sys/windows"

// diskSpace returns the available and total bytes of the volume that holds dir.
func diskSpace(dir string) (free, total uint64, err error) {
	name, err := windows.UTF16PtrFromString(dir + `\`) // a UNC name must end with a backslash
	if err == nil {
		err = windows.GetDiskFreeSpaceEx(name, &free, &total, nil)
	}
	return free, total, err
}

// openFileLimit reports that Windows has no configurable limit on open files.
func openFileLimit() (limit uint64, limited bool) { return 0, false }
