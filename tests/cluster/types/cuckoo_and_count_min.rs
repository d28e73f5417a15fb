//! Cuckoo filters and count-min sketches among the other features, and at their limits. The transcripts cover the
//! replies.

use crate::harness::Cluster;
use crate::harness::flags::PLAIN;
use crate::harness::requests::check_contains;

#[test]
fn limits_permissions_and_resp3_replies_hold_on_a_node() {
    let cluster = Cluster::start(1, PLAIN);
    let connection = &mut cluster.nodes[0].connect();
    let steps: &[(&str, &str)] = &[
        ("CMS.INITBYDIM wide 65536 1024", "OK"),
        (&format!("CMS.MERGE wide 33{}", " wide".repeat(33)), "CMS: too many sources"),
        (&format!("CMS.INCRBY wide a 1 {} 1", "x".repeat(9 << 20)), "CMS: too many items"),
        ("CMS.INFO wide", "count 0"),
        ("CONFIG SET maxmemory 100mb", "OK"),
        ("CMS.INITBYDIM new 65536 1024", "OOM"),
        ("CMS.INITBYPROB new 0.0000002 0.1", "OOM"),
        ("CF.RESERVE new 200000000", "OOM"),
        ("CF.INSERTNX new CAPACITY 200000000 ITEMS a", "OOM"),
        ("COMMAND LIST FILTERBY MODULE bf", "cms.merge"),
        ("EVAL redis.call('CMS.INITBYDIM','a',9,2)return(redis.call('CMS.INCRBY','a','x',7)) 0", "7"),
        ("CMS.INITBYDIM b 9 2", "OK"),
        ("CMS.MERGE b 1 a WEIGHTS 2", "OK"),
        ("CMS.QUERY b x", "14"),
        ("ACL SETUSER app on nopass ~b ~f +@cms +@cuckoo +@connection", "OK"),
        ("AUTH app any", "OK"),
        ("CMS.MERGE b 1 a", "NOPERM"),
        ("CF.RESERVE f 2 BUCKETSIZE 1 EXPANSION 0", "OK"),
    ];
    check_contains(connection, steps);
    let requests =
        "HELLO 3\nCF.INSERT f ITEMS tea cup pot\nCF.INSERTNX f ITEMS tea pot\nCF.DEL f tea\nCMS.INFO b\nQUIT\n";
    connection.send_raw(requests.as_bytes()).unwrap();
    let replies = std::io::read_to_string(connection.reader()).unwrap().replace("\r\n", " ");
    assert!(replies.ends_with("*3 #t #t #f *2 :0 :-1 #t %3 +width :9 +depth :2 +count :14 +OK "), "{replies}");
}
